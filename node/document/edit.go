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
func (s *Step) Edit() (e Edit, err error) {
	pattern := func(input, keyword string) *regexp.Regexp {
		text, ok := Spelled(s.Inputs[input]).(string)
		if !ok && s.Inputs[input] != nil {
			err = fmt.Errorf("input %s: expected text; put it in quotes", input)
		}
		if text == "" || text == keyword {
			return nil
		}
		compiled, invalid := regexp.Compile(text)
		if invalid != nil {
			err = fmt.Errorf("input %s: %w", input, invalid)
		}
		return compiled
	}

	marker := cmp.Or(s.inputLine("marker"), "# {mark} FLEET MANAGED BLOCK")
	e = Edit{
		Absent:  s.inputWord("state") == "absent",
		AtStart: s.inputLine("insertBefore") == "BOF",
		Match:   pattern("regexp", ""),
		After:   pattern("insertAfter", "EOF"),
		Before:  pattern("insertBefore", "BOF"),
		Begin:   strings.ReplaceAll(marker, "{mark}", "BEGIN"),
		End:     strings.ReplaceAll(marker, "{mark}", "END"),
	}

	removesMatches := e.Absent && e.Match != nil
	switch {
	case err != nil:
	case s.inputLine("insertAfter") != "" && s.inputLine("insertBefore") != "":
		err = errors.New("set only one of the inputs insertAfter and insertBefore")
	case e.Begin == e.End || strings.ContainsAny(marker, "\r\n"):
		err = errors.New("input marker: expected one line that contains {mark}")
	case s.Action == ActionLine && s.Inputs["line"] == nil && !removesMatches:
		err = errors.New("input line is required")
	case s.Action == ActionBlock && s.Inputs["block"] == nil && s.SourcePath() == "" && !e.Absent:
		err = errors.New("one of the inputs block and source is required")
	}
	return e, err
}
