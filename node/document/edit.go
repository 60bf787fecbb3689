package document

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Edit is where a step of ActionLine or ActionBlock changes its file.
type Edit struct {
	Absent               bool
	Match, After, Before *regexp.Regexp // each may be nil
	AtStart              bool
	Begin, End           string // the markers of a block
}

// Edit reads the inputs of a step of ActionLine or ActionBlock.
func (s *Step) Edit() (Edit, error) {
	match, matchErr := s.inputPattern("regexp", "")
	after, afterErr := s.inputPattern("insertAfter", "EOF")
	before, beforeErr := s.inputPattern("insertBefore", "BOF")

	marker := cmp.Or(s.inputLine("marker"), "# {mark} FLEET MANAGED BLOCK")
	e := Edit{
		Absent:  s.inputWord("state") == "absent",
		AtStart: s.inputLine("insertBefore") == "BOF",
		Match:   match,
		After:   after,
		Before:  before,
		Begin:   strings.ReplaceAll(marker, "{mark}", "BEGIN"),
		End:     strings.ReplaceAll(marker, "{mark}", "END"),
	}
	if err := cmp.Or(beforeErr, afterErr, matchErr); err != nil {
		return e, err
	}

	removesMatches := e.Absent && e.Match != nil
	switch {
	case s.inputLine("insertAfter") != "" && s.inputLine("insertBefore") != "":
		return e, errors.New("set only one of the inputs insertAfter and insertBefore")
	case e.Begin == e.End || strings.ContainsAny(marker, "\r\n"):
		return e, errors.New("input marker: expected one line that contains {mark}")
	case s.Action == ActionLine && s.Inputs["line"] == nil && !removesMatches:
		return e, errors.New("input line is required")
	case s.Action == ActionBlock && s.Inputs["block"] == nil && s.SourcePath() == "" && !e.Absent:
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
