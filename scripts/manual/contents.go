package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// tableOfContents returns mdBook's SUMMARY.md.
//
// In the index, "##" starts a section and "###" a group within it. The first link of each bullet
// is a page and its title. mdBook renders only the pages that are listed, so those without a
// bullet follow in a last section.
func tableOfContents(files book) string {
	toc := summary{listed: map[string]bool{}}

	// mdBook copies the first page to index.html, where only the links of a top-level page work.
	toc.addPage("Overview", readmePage)
	toc.addPage("Contents", indexPage)

	for line := range strings.Lines(files[indexPage]) {
		marker, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch marker {
		case "##":
			toc.startSection(text)
		case "###":
			toc.startGroup(text)
		case "-":
			if links := fileLinks(indexPage, text); len(links) > 0 {
				toc.addPage(links[0].text, links[0].file)
			}
		}
	}

	toc.startSection("Appendix")
	for _, name := range slices.Sorted(maps.Keys(files)) {
		toc.addPage(pageTitle(name, files[name]), name)
	}
	return toc.text.String()
}

// A summary is a SUMMARY.md that is being written.
type summary struct {
	text   strings.Builder
	indent string // of the next page
	listed map[string]bool
}

func (s *summary) startSection(title string) {
	fmt.Fprintf(&s.text, "\n# %s\n\n", title)
	s.indent = ""
}

// startGroup writes a link without a target, which mdBook shows as a label.
func (s *summary) startGroup(title string) {
	fmt.Fprintf(&s.text, "- [%s]()\n", title)
	s.indent = "  "
}

// addPage lists a file, unless it is not a page or is already listed.
func (s *summary) addPage(title, name string) {
	if !isPage(name) || s.listed[name] {
		return
	}
	s.listed[name] = true
	fmt.Fprintf(&s.text, "%s- [%s](%s)\n", s.indent, title, name)
}
