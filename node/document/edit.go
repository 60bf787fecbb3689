package document

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Edit describes where a step changes a text file. A step of ActionLine manages one line, and a step
// of ActionBlock manages the text between two marker lines.
type Edit struct {
	Absent bool           // remove the line or block instead of adding it
	Match  *regexp.Regexp // selects the lines to replace or remove; may be nil

	// New text goes after or before the last line that matches, or at the start of the file.
	// At most one of these is set. By default, it goes at the end.
	After, Before *regexp.Regexp
	AtStart       bool

	Begin, End string // the marker lines of a block
}

// As in Ansible, insertAfter and insertBefore each accept a keyword instead of a pattern.
const (
	keywordEndOfFile   = "EOF"
	keywordStartOfFile = "BOF"
	noKeyword          = ""
)

// Edit reads the inputs of a step of ActionLine or ActionBlock. If it returns an error, the result
// still has the inputs that could be read.
func (s *Step) Edit() (Edit, error) {
	match, matchErr := s.inputPattern("regexp", noKeyword)
	after, afterErr := s.inputPattern("insertAfter", keywordEndOfFile)
	before, beforeErr := s.inputPattern("insertBefore", keywordStartOfFile)

	marker := cmp.Or(s.inputLine("marker"), "# {mark} FLEET MANAGED BLOCK")
	e := Edit{
		Absent:  s.inputWord("state") == "absent",
		AtStart: s.inputLine("insertBefore") == keywordStartOfFile,
		Match:   match,
		After:   after,
		Before:  before,
		Begin:   strings.ReplaceAll(marker, "{mark}", "BEGIN"),
		End:     strings.ReplaceAll(marker, "{mark}", "END"),
	}
	if err := cmp.Or(beforeErr, afterErr, matchErr); err != nil {
		return e, err
	}

	// A removal needs no text if a pattern or the markers identify what to remove.
	removesMatches := e.Absent && e.Match != nil
	needsLine := s.Action == ActionLine && !removesMatches
	needsBlock := s.Action == ActionBlock && !e.Absent
	switch {
	case s.inputLine("insertAfter") != "" && s.inputLine("insertBefore") != "":
		return e, errors.New("set only one of the inputs insertAfter and insertBefore")
	case e.Begin == e.End || strings.ContainsAny(marker, "\r\n"):
		return e, errors.New("input marker: expected one line that contains {mark}")
	case needsLine && s.Inputs["line"] == nil:
		return e, errors.New("input line is required")
	case needsBlock && s.Inputs["block"] == nil && s.SourcePath() == "":
		return e, errors.New("one of the inputs block and source is required")
	}
	return e, nil
}

// inputPattern compiles an input as a regular expression. It returns nil if the input is unset,
// or is the keyword that names a position in the file instead.
func (s *Step) inputPattern(input, keyword string) (*regexp.Regexp, error) {
	text, ok := Spelled(s.Inputs[input]).(string)
	if !ok && s.Inputs[input] != nil {
		return nil, fmt.Errorf("input %s: expected text; put it in quotes", input)
	}
	if text == "" || text == keyword {
		return nil, nil //nolint:nilnil // the input has no pattern
	}

	compiled, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("input %s: %w", input, err)
	}
	return compiled, nil
}
