-- A workload for wrk: sends each request of a file once, over and over if there is time. Run by bench.py.
--   wrk -t1 -s requests.lua URL -- METHOD FILE     FILE: a path with its query in each line

function init(arguments)
  local method, file = arguments[1], arguments[2]
  local body = method == "PUT" and string.rep("x", 4096) or nil
  requests, last = {}, 0
  for path in io.lines(file) do
    requests[#requests + 1] = wrk.format(method, path, nil, body)
  end
end

function request()
  last = last % #requests + 1
  return requests[last]
end

function done(summary, latency)
  local errors = summary.errors
  io.write(string.format(
    "%.0f/s, median %.1f ms, 99th percentile %.1f ms, %d failed\n",
    summary.requests / summary.duration * 1e6, latency:percentile(50) / 1e3, latency:percentile(99) / 1e3,
    errors.connect + errors.read + errors.write + errors.status + errors.timeout
  ))
end
