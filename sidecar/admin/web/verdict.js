// Verdict keeps the first line, the problems below it, and the tab's title and icon fresh. It asks apart from the rest
// of the page, so that nothing heavier can delay it.
const Verdict = (() => {
  // Milliseconds. EVERY and PATIENCE together bound how long a sidecar that hangs goes unnoticed.
  const EVERY = 1000, UNSEEN = 3000, PATIENCE = 3500;
  const COLORS = { good: "#1f8a4c", warn: "#d98e04", bad: "#d42a2a" };
  const box = document.querySelector("#verdict"), icon = document.querySelector("link[rel=icon]");
  const unreached = document.querySelector("#unreached").content.firstElementChild;

  // patch makes node like other and touches only what differs, so that a cure stays selected while a count of seconds
  // beside it runs on.
  function patch(node, other) {
    if (node.isEqualNode(other)) return;
    if (node.nodeType === Node.TEXT_NODE || node.nodeName !== other.nodeName) return node.replaceWith(other);
    for (const { name, value } of other.attributes) node.setAttribute(name, value);
    for (const name of node.getAttributeNames()) if (!other.hasAttribute(name)) node.removeAttribute(name);
    const have = [...node.childNodes], want = [...other.childNodes];
    want.forEach((child, i) => have[i] ? patch(have[i], child) : node.append(child));
    have.slice(want.length).forEach((child) => child.remove());
  }

  function label() {
    const { title, level } = box.dataset;
    const ring = `<circle cx='8' cy='8' r='5.5' fill='none' stroke='${COLORS[level]}' stroke-width='4'/>`;
    const href = "data:image/svg+xml," +
      encodeURIComponent(`<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'>${ring}</svg>`);
    if (document.title !== title) document.title = title;
    if (icon.getAttribute("href") !== href) icon.href = href;
  }

  async function ask() {
    const signal = AbortSignal.timeout(PATIENCE);
    const response = await fetch("/ring?format=html&part=status", { cache: "no-store", signal });
    const next = new DOMParser().parseFromString(await response.text(), "text/html").querySelector("#verdict");
    if (!next) throw new Error(`it answers ${response.status}`);
    return next;
  }

  // watch asks for as long as the page is open, in a tab that is not seen too: its title is. It tells onAnswer each
  // time whether the sidecar answered, and whether the first line has changed.
  async function watch(onAnswer) {
    label();
    for (let answered = Date.now(), began = answered; ;) {
      const pause = began + (document.hidden ? UNSEEN : EVERY) - Date.now();
      await new Promise((resume) => setTimeout(resume, Math.min(UNSEEN, pause)));
      began = Date.now();
      const before = box.dataset.title;
      let next, reached = true;
      try {
        next = await ask();
        answered = Date.now();
      } catch (error) {
        reached = false;
        next = unreached.cloneNode(true);
        const why = error.name === "TimeoutError" ? `no answer within ${PATIENCE / 1000} s` : error.message;
        next.querySelector(".detail").textContent =
          `: its last answer came at ${Chart.clock(answered, true)} (${why}), so what is shown is old`;
      }
      patch(box, next);
      label();
      onAnswer(reached, box.dataset.title !== before);
    }
  }

  return { watch };
})();
