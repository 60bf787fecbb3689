// Package scap reads SCAP content and OpenSCAP's results, and validates the definitions of stored
// content, of groups and of exceptions.
package scap

import (
	"bufio"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
)

// Limits.
const (
	MaxContents  = 50        // stored files in a fleet
	MaxFile      = 256 << 20 // bytes of content or results
	MaxTailoring = 4 << 20   // bytes
	MaxRules     = 2000      // selected by one profile
	maxProfiles  = 200
)

// Content is the definition of a stored file: a source data stream or a tailoring file.
type Content struct {
	fleet.FileSet `json:",inline"`

	SHA256   string   `json:"SHA256"`   // of the file
	Profiles []string `json:"Profiles"` // see ShortID
}

// Encode returns the stored form.
func (c *Content) Encode() []byte {
	b, _ := json.Marshal(c) //nolint:errcheck // it has only strings
	return b
}

// ParseContent reads the stored form.
func ParseContent(content []byte) (*Content, error) {
	c := new(Content)
	if err := wire.StrictJSON(content, c); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%v", err)
	}
	if _, err := fleet.ParseDigest(c.SHA256); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%v", err)
	}
	return c, c.CheckOnVoters()
}

var namePattern = lazyregexp.New(`^[A-Za-z0-9][\w.-]{0,99}$`)

// CheckName validates the name of stored content or of a profile.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fleet.Errorf(fleet.Invalid, "invalid name %.120q: expected 1 to 100 letters, digits and _.-, starting with a letter or digit", name)
	}
	return nil
}

var idPrefix = lazyregexp.New(`^xccdf_[^_]+_(profile|rule)_`)

// ShortID removes the publisher's prefix from the ID of a profile or rule.
func ShortID(id string) string { return idPrefix.ReplaceAllString(id, "") }

// FindProfile returns the item of ids that has the same ShortID as name.
func FindProfile(ids []string, name string) (string, error) { return findProfile("content", ids, name) }

// FindTailoredProfile is like FindProfile for the profiles of a tailoring file. If name is empty, it
// returns the only one. oscap itself would ignore the file if a profile of the content were named.
func FindTailoredProfile(ids []string, name string) (string, error) {
	if name == "" && len(ids) == 1 {
		return ids[0], nil
	}
	return findProfile("tailoring file", ids, name)
}

func findProfile(file string, ids []string, name string) (string, error) {
	var names []string
	for _, id := range ids {
		names = append(names, ShortID(id))
		if strings.EqualFold(ShortID(id), ShortID(name)) {
			return id, nil
		}
	}
	return "", fleet.Errorf(fleet.NotFound, "the %s has no profile %.120q; it has %s", file, name, strings.Join(names, ", "))
}

// walk calls visit for each element that visit has not consumed.
func walk(r io.Reader, visit func(*xml.Decoder, *xml.StartElement) error) error {
	text := bufio.NewReader(bounded.Reader(r, MaxFile))
	if mark, err := text.Peek(2); err == nil && (string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff") {
		return errors.New("it is in UTF-16; save it as UTF-8")
	}

	in := xml.NewDecoder(text)
	for {
		token, err := in.Token()
		if start, ok := token.(xml.StartElement); ok {
			err = visit(in, &start)
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// attribute returns the value of an element's attribute, or "".
func attribute(e *xml.StartElement, name string) string {
	for _, a := range e.Attr {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}

// Profiles returns the full IDs of the profiles in a source data stream.
func Profiles(r io.Reader) (ids []string, _ error) {
	root := ""
	err := walk(r, func(_ *xml.Decoder, e *xml.StartElement) error {
		if root == "" {
			root = e.Name.Local
			if root != "data-stream-collection" {
				return fmt.Errorf("its root element is %.40q", root)
			}
		}
		if e.Name.Local != "Profile" {
			return nil
		}

		for _, a := range e.Attr {
			validID := a.Name.Local == "id" && CheckName(ShortID(a.Value)) == nil
			if validID && len(ids) < maxProfiles && !slices.Contains(ids, a.Value) {
				ids = append(ids, a.Value)
			}
		}
		return nil
	})

	if err == nil && len(ids) == 0 {
		err = errors.New("it has no profiles")
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "expected a SCAP source data stream, such as ssg-debian12-ds.xml: %v", err)
	}
	return ids, nil
}

// Results of a rule, besides those that XCCDF defines.
const (
	Pass, Fail, NotApplicable = "pass", "fail", "notapplicable"

	Manual = "manual" // XCCDF's notchecked
)

// Result is the outcome of one rule.
type Result struct{ Rule, Result, Severity, Title string }

// ParseResults reads the file of "oscap xccdf eval --results". It omits the rules that the profile does not select.
func ParseResults(r io.Reader) (version string, results []Result, _ error) {
	p := resultsParser{titles: map[string]string{}}
	if err := walk(r, p.visit); err != nil {
		return p.version, p.results, err
	}
	if !p.sawTestResult {
		return p.version, p.results, errors.New("there is no TestResult")
	}
	return p.version, p.results, nil
}

// resultsParser collects the last TestResult of a file.
type resultsParser struct {
	titles        map[string]string // by the full ID of the rule
	sawTestResult bool
	version       string
	results       []Result
}

func (p *resultsParser) visit(in *xml.Decoder, e *xml.StartElement) error {
	switch e.Name.Local {
	case "Rule":
		return p.readTitle(in, e)
	case "rule-result":
		return p.readResult(in, e)
	case "TestResult":
		p.sawTestResult = true
		p.results = nil // the content can include the results of earlier scans
		p.version = cmp.Or(attribute(e, "version"), p.version)
	}
	return nil
}

// readTitle records the first title of a Rule element as a single line.
func (p *resultsParser) readTitle(in *xml.Decoder, e *xml.StartElement) error {
	var rule struct {
		ID     string   `xml:"id,attr"`
		Titles []string `xml:"title"`
	}
	if err := in.DecodeElement(&rule, e); err != nil {
		return err
	}

	if len(rule.Titles) > 0 {
		p.titles[rule.ID] = strings.Join(strings.Fields(rule.Titles[0]), " ")
	}
	return nil
}

// readResult records a rule-result element, as far as it can be decoded.
func (p *resultsParser) readResult(in *xml.Decoder, e *xml.StartElement) error {
	var element struct {
		IDRef    string `xml:"idref,attr"`
		Severity string `xml:"severity,attr"`
		Result   string `xml:"result"`
	}
	decodeErr := in.DecodeElement(&element, e)

	result := strings.Replace(strings.TrimSpace(element.Result), "notchecked", Manual, 1)
	if result != "notselected" {
		p.results = append(p.results, Result{
			Rule:     ShortID(element.IDRef),
			Result:   result,
			Severity: element.Severity,
			Title:    p.titles[element.IDRef],
		})
	}
	if len(p.results) > MaxRules {
		return fmt.Errorf("the profile has more than %d rules", MaxRules)
	}
	return decodeErr
}
