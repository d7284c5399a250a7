// Chart draws series against time into a figure: an SVG in pixels of the screen, with both axes and a legend.
const Chart = (() => {
  const TOP = 8, BOTTOM = 20, RIGHT = 2, GAP = 6, LETTER = 6.8; // pixels; LETTER is the width of one of a label
  const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600]; // seconds between the labels of the time axis

  function shape(tag, attributes, ...children) {
    const e = document.createElementNS("http://www.w3.org/2000/svg", tag);
    for (const [name, value] of Object.entries(attributes)) e.setAttribute(name, value);
    e.append(...children);
    return e;
  }

  // A scale has its ticks, and height, which maps a value to 0 at the bottom and 1 at the top.
  // linear reaches from 0 to a round number that is no less than least and the values.
  function linear(values, least) {
    const most = Math.max(least, ...values), decade = 10 ** Math.floor(Math.log10(most));
    const top = decade * [1, 2, 3, 4, 6, 8, 10].find((n) => n * decade >= most);
    return { ticks: [0, top / 2, top], height: (v) => v / top };
  }

  // logarithmic spans whole decades, so that one slow moment does not flatten all the rest.
  function logarithmic(values) {
    const logs = values.length ? values.map((v) => Math.log10(Math.max(0.01, v))) : [-1];
    const least = Math.floor(Math.min(...logs)), high = Math.max(least + 2, Math.ceil(Math.max(...logs))), ticks = [];
    const step = high - least > 4 ? 2 : 1, low = least - (high - least) % step;
    for (let n = high; n >= low; n -= step) ticks.push(10 ** n);
    return { ticks, height: (v) => Math.max(0, (Math.log10(v) - low) / (high - low)) };
  }

  function clock(ms, seconds) {
    const form = { hour: "2-digit", minute: "2-digit", second: seconds ? "2-digit" : undefined, hourCycle: "h23" };
    return new Date(ms).toLocaleTimeString([], form);
  }

  // timeAxis labels round times, as many as have room.
  function timeAxis(first, last, x, width, ground) {
    const fits = (seconds) => x(first + 1000 * seconds) - x(first) >= (seconds < 60 ? 76 : 56);
    const step = 1000 * (STEPS.find(fits) ?? STEPS.at(-1)), axis = shape("g", { class: "x-axis" });
    for (let at = Math.ceil(first / step) * step; at <= last; at += step) {
      const label = clock(at, step < 60000), half = label.length * LETTER / 2;
      axis.append(shape("line", { x1: x(at), x2: x(at), y1: ground, y2: ground + 4 }));
      const middle = Math.min(x(at), width - half); // the last label moves left, if that leaves it room
      if (middle - x(at - step) >= 2 * half) axis.append(shape("text", { x: middle, y: ground + 16 }, label));
    }
    return axis;
  }

  // path joins the values; null is a gap. A value stands for the slot that ends at its time, so a line starts at the
  // beginning of its first slot.
  function path(history, values, x, y) {
    return values.map((v, i) => {
      if (v === null) return "";
      const point = (at) => `${x(at).toFixed(1)} ${y(v).toFixed(1)}`, joined = i > 0 && values[i - 1] !== null;
      return (joined ? "" : "M" + point(history.at[i] - 1000 * history.seconds[i])) + "L" + point(history.at[i]);
    }).join("");
  }

  // words describe a chart to a screen reader.
  function words(title, seconds, series, write) {
    const span = seconds < 90 ? `${Math.round(seconds)} seconds` : `${Math.round(seconds / 60)} minutes`;
    return `${title}, last ${span}: ` + series.map(({ name, values }) => {
      const known = values.filter((v) => v !== null), now = values.at(-1), label = name ? name + " " : "";
      if (known.length === 0) return `${label}nothing yet`;
      const range = `lowest ${write(Math.min(...known))}, highest ${write(Math.max(...known))}`;
      return `${label}now ${now === null ? "not known" : write(now)}, ${range}`;
    }).join("; ") + ".";
  }

  // legend shows the values of slot i, after its time unless that is empty.
  function legend(figure, series, write, i, time) {
    const entries = series.map(({ name, values }, n) => {
      const entry = document.createElement("span"), value = document.createElement("b");
      value.textContent = values[i] === null ? "–" : write(values[i]);
      if (name) entry.className = `key s${n}`;
      entry.append(name ? name + " " : "", value);
      return entry;
    });
    figure.querySelector(".legend").replaceChildren(time, ...entries);
  }

  // draw fills the figure's width with all of history, however short that is. Each of series has values and, if there
  // are several, a name. write formats a value, and scale makes the y axis for a list of values.
  function draw(figure, history, series, write, scale) {
    const svg = figure.querySelector("svg"), { width, height } = svg.getBoundingClientRect();
    if (!width) return; // not shown
    const first = history.at[0] - 1000 * history.seconds[0], last = history.at.at(-1), latest = history.at.length - 1;
    const { ticks, height: level } = scale(series.flatMap((s) => s.values).filter((v) => v !== null));
    const left = GAP + LETTER * Math.max(6, ...ticks.map((v) => write(v).length)), ground = height - BOTTOM;
    const x = (at) => left + (at - first) / (last - first) * (width - left - RIGHT);
    const y = (v) => ground - level(v) * (ground - TOP);
    const upright = (kind, at) => shape("line", { class: kind, x1: x(at), x2: x(at), y1: TOP, y2: ground });

    const yAxis = shape("g", { class: "y-axis" }, ...ticks.flatMap((v) => [
      shape("line", { x1: left, x2: x(last), y1: y(v), y2: y(v) }),
      shape("text", { x: left - GAP, y: y(v) }, write(v)),
    ]));
    const epochs = history.at.filter((_, i) => i > 0 && history.epoch[i] !== history.epoch[i - 1]);
    const lines = series.map((s, n) => shape("path", { class: `line s${n}`, d: path(history, s.values, x, y) }));
    const cursor = shape("g", {});
    svg.replaceChildren(
      yAxis, timeAxis(first, last, x, width, ground), ...epochs.map((at) => upright("epoch", at)),
      ...lines.reverse(), cursor);
    svg.setAttribute("aria-label", words(figure.querySelector("h3").textContent, (last - first) / 1000, series, write));

    svg.onpointermove = (event) => {
      const at = event.clientX - svg.getBoundingClientRect().left, found = history.at.findIndex((end) => x(end) >= at);
      const i = found < 0 ? latest : found;
      cursor.replaceChildren(upright("cursor", history.at[i]));
      legend(figure, series, write, i, clock(history.at[i], true));
    };
    svg.onpointerleave = () => {
      cursor.replaceChildren();
      legend(figure, series, write, latest, "");
    };
    svg.onpointerleave();
  }

  return { draw, linear, logarithmic, clock };
})();
