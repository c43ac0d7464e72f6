// A table or code block that scrolls sideways must be reachable with the keyboard (WCAG 2.2, 2.1.1).
document$.subscribe(() => {
  for (const region of document.querySelectorAll(".md-typeset__scrollwrap, .md-typeset pre > code")) {
    if (region.scrollWidth > region.clientWidth) {
      region.tabIndex = 0;
    }
  }
});
