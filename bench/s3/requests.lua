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

-- Prints the requests per second, and the number of failed ones.
function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format("%f %d\n", summary.requests / summary.duration * 1e6, failed))
end
