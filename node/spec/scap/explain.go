package scap

// The result of a rule comes from an OVAL definition, which combines tests with AND, OR and NOT. Each
// test collects items, such as files, and compares them with a state. OpenSCAP's ARF report has all
// of these. This file follows them from a failed rule to the tests that made it fail.

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Limits of one explanation.
const (
	shownTests     = 3
	shownItems     = 3
	maxExplanation = 500 // characters
)

// Explain reads the file of "oscap xccdf eval --results-arf", and says why each failed rule failed.
// The keys are ShortIDs. A rule is absent unless OVAL checked it.
//
// Everyone who may read the inventory sees the result, so it never quotes the content of a file.
func Explain(arf io.Reader) (map[string]string, error) {
	p := arfParser{failed: map[string]checkReference{}, reports: map[string]*ovalReport{}, report: newOVALReport()}
	if err := walk(arf, p.visit); err != nil {
		return nil, err
	}

	explanations := map[string]string{}
	for rule, check := range p.failed {
		if report := p.reports[strings.TrimPrefix(check.Report, "#")]; report != nil {
			explanations[rule] = report.explain(check.Definition)
		}
	}
	return explanations, nil
}

// checkReference leads from the result of a rule to its OVAL definition.
type checkReference struct {
	Definition string `xml:"name,attr"`
	Report     string `xml:"href,attr"` // such as "#oval0"
}

// ovalReport has the elements of one OVAL report, by their IDs.
type ovalReport struct {
	tests       map[string]ovalTest
	locations   map[string]string // the file or folder that an object searches
	definitions map[string]*criterion
	outcomes    map[string]testOutcome
	items       map[string]string // descriptions; only of the items that outcomes name
}

func newOVALReport() *ovalReport {
	return &ovalReport{
		tests:       map[string]ovalTest{},
		locations:   map[string]string{},
		definitions: map[string]*criterion{},
		outcomes:    map[string]testOutcome{},
		items:       map[string]string{},
	}
}

type ovalTest struct {
	Comment string `xml:"comment,attr"`
	Object  struct {
		ID string `xml:"object_ref,attr"`
	} `xml:"object"`
}

// criterion is a node in the logic of a definition: a test, another definition, or a list of criteria.
type criterion struct {
	Result     string      `xml:"result,attr"` // after Negate
	Negate     bool        `xml:"negate,attr"`
	Test       string      `xml:"test_ref,attr"`
	Definition string      `xml:"definition_ref,attr"`
	Children   []criterion `xml:",any"`
}

// testOutcome lists the items that decided a test.
type testOutcome struct {
	items []string // the IDs of the first few
	count int
}

// fields are the children of an object or item.
type fields struct {
	All []struct {
		XMLName xml.Name
		Value   string `xml:",chardata"`
	} `xml:",any"`
}

func (f *fields) get(name string) string {
	var values []string
	for _, field := range f.All {
		if field.XMLName.Local == name && field.Value != "" {
			values = append(values, field.Value)
		}
	}
	return strings.Join(values, ",")
}

type arfParser struct {
	failed  map[string]checkReference // by rule
	reports map[string]*ovalReport
	report  *ovalReport // the one that is being read
}

func (p *arfParser) visit(in *xml.Decoder, e *xml.StartElement) error {
	switch name, id := e.Name.Local, attribute(e, "id"); {
	case name == "report-requests": // a copy of the content
		return in.Skip()
	case name == "report":
		p.report = newOVALReport()
		p.reports[id] = p.report
	case name == "rule-result":
		return p.readRule(in, e)
	case name == "definition" && id == "": // its result; the definition itself has an id
		c := new(criterion)
		p.report.definitions[attribute(e, "definition_id")] = c
		return in.DecodeElement(c, e)
	case name == "test":
		return p.readOutcome(in, e)
	case strings.HasSuffix(name, "_test"):
		var test ovalTest
		err := in.DecodeElement(&test, e)
		p.report.tests[id] = test
		return err
	case strings.HasSuffix(name, "_object") && id != "":
		var object fields
		err := in.DecodeElement(&object, e)
		p.report.locations[id] = cmp.Or(object.get("filepath"), object.get("path"))
		return err
	case strings.HasSuffix(name, "_item"):
		return p.readItem(in, e)
	}
	return nil
}

func (p *arfParser) readRule(in *xml.Decoder, e *xml.StartElement) error {
	var rule struct {
		Result string         `xml:"result"`
		Check  checkReference `xml:"check>check-content-ref"`
	}
	err := in.DecodeElement(&rule, e)
	if strings.TrimSpace(rule.Result) == Fail {
		p.failed[ShortID(attribute(e, "idref"))] = rule.Check
	}
	return err
}

func (p *arfParser) readOutcome(in *xml.Decoder, e *xml.StartElement) error {
	type item struct {
		ID     string `xml:"item_id,attr"`
		Result string `xml:"result,attr"`
	}
	var test struct {
		Items []item `xml:"tested_item"`
	}
	if err := in.DecodeElement(&test, e); err != nil {
		return err
	}

	// The items with the test's own result decided it, unless it requires that none match. If there
	// are no such items, it was decided by their number.
	deciding := attribute(e, "result")
	if attribute(e, "check") == "none satisfy" && deciding == "false" {
		deciding = "true"
	}
	items := slices.DeleteFunc(slices.Clone(test.Items), func(i item) bool { return i.Result != deciding })
	if len(items) == 0 {
		items = test.Items
	}

	outcome := testOutcome{count: len(items)}
	for _, i := range items[:min(len(items), shownItems)] {
		outcome.items = append(outcome.items, i.ID)
		p.report.items[i.ID] = "" // the items follow the tests
	}
	p.report.outcomes[attribute(e, "test_id")] = outcome
	return nil
}

func (p *arfParser) readItem(in *xml.Decoder, e *xml.StartElement) error {
	id := attribute(e, "id")
	if _, isShown := p.report.items[id]; !isShown {
		return in.Skip()
	}
	var item fields
	err := in.DecodeElement(&item, e)
	p.report.items[id] = describeItem(e.Name.Local, &item)
	return err
}

// describeItem names an item, with those of its values that cannot be a secret.
func describeItem(kind string, item *fields) string {
	switch kind {
	case "file_item":
		path := cmp.Or(item.get("filepath"), item.get("path"))
		return fmt.Sprintf("%s (mode %04o, owner %s:%s)", path, fileMode(item), item.get("user_id"), item.get("group_id"))
	case "textfilecontent_item":
		return "a line in " + item.get("filepath")
	case "sysctl_item":
		return item.get("name") + " = " + item.get("value")
	case "partition_item":
		return item.get("mount_point")
	case "systemdunitproperty_item":
		return fmt.Sprintf("%s with %s=%.40s", item.get("unit"), item.get("property"), item.get("value"))
	case "password_item", "shadow_item":
		return "the account " + item.get("username")
	case "dpkginfo_item", "rpminfo_item":
		return "the package " + item.get("name")
	}
	return cmp.Or(item.get("filepath"), item.get("unit"))
}

func fileMode(item *fields) (mode int) {
	for bit := range strings.FieldsSeq("suid sgid sticky uread uwrite uexec gread gwrite gexec oread owrite oexec") {
		mode <<= 1
		if item.get(bit) == "true" {
			mode |= 1
		}
	}
	return mode
}

// explain describes the tests that made a definition fail.
func (r *ovalReport) explain(definition string) string {
	root := r.definitions[definition]
	if root == nil {
		return ""
	}

	var causes []string
	r.findCauses(root, map[string]bool{definition: true}, func(test string, passed bool) {
		if cause := r.describeTest(test, passed); !slices.Contains(causes, cause) {
			causes = append(causes, cause)
		}
	})
	if more := len(causes) - shownTests; more > 0 {
		causes = append(causes[:shownTests], fmt.Sprintf("and %d more", more))
	}

	text := []rune(strings.Join(strings.Fields(strings.Join(causes, "; ")), " "))
	if len(text) > maxExplanation {
		return string(text[:maxExplanation-3]) + "..."
	}
	return string(text)
}

// findCauses reports the tests below c that gave it its result. A test that passed is a cause if it is negated.
func (r *ovalReport) findCauses(c *criterion, visited map[string]bool, report func(test string, passed bool)) {
	beforeNegation := (c.Result == "true") != c.Negate
	if c.Test != "" {
		report(c.Test, beforeNegation)
	}
	if other := r.definitions[c.Definition]; other != nil && !visited[c.Definition] {
		visited[c.Definition] = true
		r.findCauses(other, visited, report)
	}
	for i := range c.Children {
		if child := &c.Children[i]; child.Result == fmt.Sprint(beforeNegation) {
			r.findCauses(child, visited, report)
		}
	}
}

// describeTest returns a text such as "Testing mode of /etc/shadow: found /etc/shadow (mode 0644, owner 0:42)".
func (r *ovalReport) describeTest(id string, passed bool) string {
	test, outcome := r.tests[id], r.outcomes[id]
	text := cmp.Or(test.Comment, id)
	if passed {
		text = "must not be true: " + text
	}

	var found []string
	for _, item := range outcome.items {
		if description := r.items[item]; description != "" && !slices.Contains(found, description) {
			found = append(found, description)
		}
	}

	location := r.locations[test.Object.ID]
	switch {
	case outcome.count == 0 && location != "":
		return text + ": no match in " + location
	case outcome.count == 0:
		return text + ": found nothing"
	case len(found) == 0:
		return text + ": found another value"
	case outcome.count > len(outcome.items):
		return fmt.Sprintf("%s: found %s and %d more", text, strings.Join(found, ", "), outcome.count-len(outcome.items))
	}
	return text + ": found " + strings.Join(found, ", ")
}
