package scap

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// arfWith returns a report in which the rule "a" has failed, and its definition has these criteria.
func arfWith(criteria string) string {
	return `<arf><report id="xccdf1"><TestResult>
	<rule-result idref="xccdf_t_rule_a"><result>fail</result><check><check-content-ref name="def:a" href="#oval0"/></check></rule-result>
	<rule-result idref="xccdf_t_rule_b"><result>pass</result><check><check-content-ref name="def:a" href="#oval0"/></check></rule-result>
</TestResult></report>
<report id="oval0">
	<file_test id="mode" comment="mode of the file"/>
	<textfilecontent54_test id="setting" comment="root may not log in"><object object_ref="config"/></textfilecontent54_test>
	<textfilecontent54_test id="hash" comment="the hash is strong"/>
	<dpkginfo_test id="telnet" comment="telnetd is installed"/>
	<textfilecontent54_object id="config"><filepath>/etc/ssh/sshd_config</filepath></textfilecontent54_object>

	<definition definition_id="def:a" result="false">` + criteria + `</definition>
	<definition definition_id="def:telnet" result="true"><criteria result="true"><criterion test_ref="telnet" result="true"/></criteria></definition>

	<test test_id="mode" result="false"><tested_item item_id="1" result="true"/><tested_item item_id="2" result="false"/></test>
	<test test_id="setting" result="false"/>
	<test test_id="hash" result="false"><tested_item item_id="3" result="false"/></test>
	<test test_id="telnet" result="true"><tested_item item_id="4" result="not evaluated"/></test>

	<file_item id="1"><filepath>/good</filepath></file_item>
	<file_item id="2"><filepath>/bad</filepath><user_id>0</user_id><group_id>4</group_id><suid>true</suid><uread>true</uread><owrite>true</owrite></file_item>
	<textfilecontent_item id="3"><filepath>/etc/shadow</filepath><text>root:SECRET</text><subexpression>SECRET</subexpression></textfilecontent_item>
	<dpkginfo_item id="4"><name>telnetd</name></dpkginfo_item>
</report></arf>`
}

func TestExplain(t *testing.T) {
	for _, c := range []struct{ name, criteria, want string }{
		{
			"only the tests and items that failed",
			`<criteria result="false"><criterion test_ref="telnet" result="true"/><criterion test_ref="mode" result="false"/></criteria>`,
			"mode of the file: found /bad (mode 4402, owner 0:4)",
		},
		{
			"no item", `<criteria result="false"><criterion test_ref="setting" result="false"/></criteria>`,
			"root may not log in: no match in /etc/ssh/sshd_config",
		},
		{
			"a file's text stays secret", `<criteria result="false"><criterion test_ref="hash" result="false"/></criteria>`,
			"the hash is strong: found a line in /etc/shadow",
		},
		{
			"a negated definition", `<criteria result="false"><extend_definition definition_ref="def:telnet" negate="true" result="false"/></criteria>`,
			"must not be true: telnetd is installed: found the package telnetd",
		},
		{"a cycle", `<criteria result="false"><extend_definition definition_ref="def:a" result="false"/></criteria>`, ""},
	} {
		got, err := Explain(strings.NewReader(arfWith(c.criteria)))
		testcheck.NoError(t, err)
		if len(got) != 1 || got["a"] != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func FuzzExplain(f *testing.F) {
	f.Add(arfWith(`<criteria result="false"><criterion test_ref="mode" result="false"/></criteria>`))
	f.Fuzz(func(t *testing.T, text string) {
		explanations, _ := Explain(strings.NewReader(text))
		for rule, explanation := range explanations {
			if len([]rune(explanation)) > maxExplanation {
				t.Errorf("%s has %d bytes", rule, len(explanation))
			}
		}
	})
}
