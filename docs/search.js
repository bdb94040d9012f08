// Sphinx gives most matches the same score and then sorts by name. Pages whose title has the words should come first,
// and pages for contributors last. The weights are Sphinx's defaults.
var Scorer = {
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  score([page, title, , , score]) {
    const words = new URLSearchParams(location.search).get("q").toLowerCase().match(/[a-z]+|\d+/g) ?? [];
    const inTitle = words.filter((word) => title.toLowerCase().includes(word)).length;
    return score + 10 * inTitle - (/^(docs\/internals|tests)\//.test(page) ? 30 : 0);
  },
};
