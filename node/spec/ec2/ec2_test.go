package ec2

import (
	"net/url"
	"strings"
	"testing"
)

func selected(query string) (string, error) {
	form, _ := url.ParseQuery(query)
	req, err := ParseForm(form)
	if err != nil {
		return "", err
	}
	q, err := Compile(req.Filters)
	var names []string
	for _, h := range []Host{
		{Name: "web", Address: "10.0.0.1:7790", Platform: "Linux", Architecture: "aarch64", Labels: map[string]string{"role": "web1", "tag/Cost_20Center": "7"}},
		{Name: "win", Address: "10.0.0.12:7790", Platform: "Windows", Labels: map[string]string{"role": "web", "PatchGroup": ""}},
		{Name: "off*", Address: "off.example:7790"},
	} {
		h.Online = func() bool { return h.Name != "off*" }
		if _, matches := q.Describe(h, "fleet"); matches {
			names = append(names, h.Name)
		}
	}
	return strings.Join(names, " "), err
}

func filter(name string, values ...string) string {
	form := url.Values{"Filter.1.Name": {name}}
	for i, v := range values {
		form.Set("Filter.1.Value."+string(rune('1'+i)), v)
	}
	return form.Encode()
}

var selections = map[string]string{
	"Filter=":                                "web win off*",
	filter("tag:role", "web"):                "win",
	filter("tag:role", "web?"):               "web win",
	filter("tag:role", "w.b", "WEB", "eb"):   "",
	filter("tag:role", "*"):                  "web win",
	filter("tag:Cost Center", "6", "7"):      "web",
	filter("tag:tag/Cost_20Center", "7"):     "",
	filter("tag:PatchGroup", ""):             "win",
	filter("tag-key", "Cost*", "PatchGroup"): "web win",
	filter("private-dns-name", `*\*`, `we\`): "off*",
	filter("private-ip-address", "*"):        "web win",
	filter("platform", "windows"):            "win",
	filter("platform-details", "*"):          "web win",
	filter("architecture", "arm64"):          "web",
	filter("instance-state-name", "running"): "web win",
	filter("instance-state-name", "stopped"): "",
	filter("instance-state-code", "0"):       "off*",

	filter("tag:role", "*") + "&Filter.2.Name=private-ip-address&Filter.2.Value.1=10.0.0.1": "web",
}

func TestFilters(t *testing.T) {
	for query, want := range selections {
		if got, err := selected(query); got != want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", query, got, err, want)
		}
	}
	for query, want := range map[string]string{
		filter("vpc-id", "a"):                       "'vpc-id' is invalid",
		filter("tag-key"):                           "no values",
		filter("tag-key", strings.Repeat("*", 257)): "exceed the limit",
		"Filter.2.Name=platform":                    "Filter.2.Name",
		"InstanceId.1=a&InstanceId.1=b":             "InstanceId.1",
		"InstanceId=a":                              "InstanceId",
		"MaxResults=4":                              "MaxResults",
	} {
		if _, err := selected(query); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", query, err, want)
		}
	}
}

func FuzzForm(f *testing.F) {
	for query := range selections {
		f.Add(query)
	}
	f.Fuzz(func(t *testing.T, query string) {
		if _, err := selected(query); err != nil && strings.HasSuffix(err.Error(), "too complex") {
			t.Errorf("a value became an invalid expression: %v", err)
		}
	})
}
