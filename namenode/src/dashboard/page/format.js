// What all parts of the page use: numbers for people, elements, and queries.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/** 1536 as "1.5 KiB". */
export function bytes(count) {
  let unit = 0;
  while (count >= 1024 && unit < UNITS.length - 1) {
    count /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || count >= 100 ? 0 : count >= 10 ? 1 : 2;
  return `${Number(count.toFixed(digits))} ${UNITS[unit]}`;
}

/** 12345 as "12,345"; fractions of small numbers are kept. */
export function number(count) {
  const digits = count >= 100 || Number.isInteger(count) ? 0 : 1;
  return count.toLocaleString("en", { maximumFractionDigits: digits });
}

/** Seconds as "0.8 ms", "12 s", "5 min", "3 h", "2 d". */
export function span(seconds) {
  if (seconds < 0.001) return `${Math.round(seconds * 1e6)} µs`;
  if (seconds < 0.01) return `${Number((seconds * 1000).toFixed(1))} ms`;
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} d`;
}

/** "1 chunk", "2 chunks". */
export function counted(count, noun, plural = `${noun}s`) {
  return `${number(count)} ${count === 1 ? noun : plural}`;
}

/** An element with a class and with children: texts or elements. A text never becomes markup. */
export function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

export function button(className, text, action) {
  const element = make("button", className, text);
  element.type = "button";
  element.addEventListener("click", action);
  return element;
}

/** A text above a bar that is `value` full. */
export function space(text, value) {
  const meter = Object.assign(make("meter"), { low: 0.85, high: 0.95, optimum: 0, value: value.toFixed(3) });
  meter.setAttribute("aria-label", `${Math.round(100 * value)}% full`);
  return [text, meter];
}

/** Sets the text of the element with this id. */
export function set(id, text) {
  const element = document.getElementById(id);
  if (element.textContent !== text) element.textContent = text;
}

/** The answer of the namenode; its refusal is thrown. */
export async function query(resource) {
  const response = await fetch(`api/${resource}`, { signal: AbortSignal.timeout(30e3) });
  const answer = await response.json().catch(() => null);
  if (!response.ok || !answer) throw new Error(answer?.error || `the namenode answered with HTTP status ${response.status}`);
  return answer;
}

/** Queries again and again while the page is seen. `draw` gets the answer, or null and why there is none. */
export async function poll(resource, intervalMs, draw) {
  for (;;) {
    await query(resource).then(draw, (error) => draw(null, error.message)).catch(reportError);
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
    if (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}
