package main

import (
	"fmt"
	"html"
	"path"
	"regexp"
	"strings"
)

var (
	linkPattern    = regexp.MustCompile(`\[([^\[\]]*)\]\(([^)\s]+)\)`)
	headingPattern = regexp.MustCompile(`(?m)^# (.+)$`)

	// fencePattern matches the first line of a code block: indentation, language and optional title.
	fencePattern = regexp.MustCompile("(?m)^( *)```(\\w+)(?: title=\"(.+)\")?$")
)

type link struct {
	text string
	file string // relative to the repository's root
}

// fileLinks returns the links and images in a page's text that refer to files in the repository.
func fileLinks(page, text string) []link {
	var links []link
	for _, match := range linkPattern.FindAllStringSubmatch(text, -1) {
		target, _, _ := strings.Cut(match[2], "#")
		samePage := target == ""
		hasScheme := strings.Contains(target, ":")
		if samePage || hasScheme {
			continue
		}
		links = append(links, link{text: match[1], file: path.Join(path.Dir(page), target)})
	}
	return links
}

// pageTitle returns a page's first heading, or its path if it has none.
func pageTitle(page, text string) string {
	match := headingPattern.FindStringSubmatch(text)
	if match == nil {
		return page
	}
	return match[1]
}

// addCaptions labels the code blocks whose notation mdBook ignores: files and diagrams.
func addCaptions(text string) string {
	return fencePattern.ReplaceAllStringFunc(text, captionFence)
}

func captionFence(fence string) string {
	match := fencePattern.FindStringSubmatch(fence)
	indent, language, caption := match[1], match[2], match[3]

	// Drawing the diagrams would take megabytes of JavaScript, and their source is readable.
	if language == "mermaid" {
		language = "text"
		caption = "Diagram, in Mermaid notation"
	}
	if caption == "" {
		return fence
	}

	// Markdown resumes only after a blank line. The indentation keeps a block in its list item.
	element := fmt.Sprintf(`<div class="caption">%s</div>`, html.EscapeString(caption))
	return indent + element + "\n\n" + indent + "```" + language
}
