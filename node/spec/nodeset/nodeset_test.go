package nodeset

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

var live = flag.Bool("oracle", false, "compare random expressions with the program nodeset")

var update = flag.Bool("update", false, "record ClusterShell's answers in testdata/clustershell.tsv")

func TestParse(t *testing.T) {
	for _, c := range []struct{ expr, names string }{
		{"web", "web"},
		{"web[08-11]", "web08 web09 web10 web11"},
		{"web[1-10/3]", "web1 web4 web7 web10"},
		{"rack[1-2]n[01-02]", "rack1n01 rack1n02 rack2n01 rack2n02"},
		{"a,b[1-3]", "a b1 b2 b3"},
		{"a[1-5]!a3", "a1 a2 a4 a5"},
		{"a[1-5]&a[4-9]", "a4 a5"},
		{"a[1-3]^a[2-4]", "a1 a4"},
		{"a[1-3]^a[2-5]!a5&a[1-4]", "a1 a4"},
		{"a1!a1,a2", "a2"},
		{"a[1-3]!a[1-3]", ""},
		{" a , b[ 1 - 2 ] ", "a b1 b2"},
		{"web[1-2].dc1.example.org", "web1.dc1.example.org web2.dc1.example.org"},
		{"web1[0-2]", "web10 web11 web12"},
		{"web[8-12]0", "web80 web90 web100 web110 web120"},
		{"a10,a9,a09,a1", "a1 a9 a09 a10"},
		{"[1-3]", "1 2 3"},
		{"", ""},
	} {
		got, err := Expand(c.expr, 100, Fleet{})
		if err != nil || !slices.Equal(got, sorted(c.names)) {
			t.Errorf("%q: names %q (%v), want %q", c.expr, got, err, c.names)
		}
	}
}

// sorted splits names at spaces and sorts them as Expand does.
func sorted(names string) []string {
	all := strings.Fields(names)
	slices.Sort(all)
	return all
}

func TestParseRefuses(t *testing.T) {
	for _, c := range []struct{ expr, want, hint string }{
		{"a,,b", `character 3: missing name after ","`, "a,b[1-3]"},
		{" ,a", `character 2: missing name before ","`, "a,b[1-3]"},
		{"a! ", `character 4: missing name after "!"`, "a,b[1-3]"},
		{"web[1-3", "character 4: unclosed [", "web[1-3]"},
		{"web1-3]", "character 7: unmatched ]", "web[1-3]"},
		{"a b", "character 2: a name cannot contain spaces", "commas"},
		{"a,@db", "character 3: groups", "label"},
		{"web*", "character 4: wildcards", "label"},
		{"wéb", `character 2: invalid character "é"`, "letters"},
		{"w\xffb", "character 2: ", "letters"},
		{"web[]", "character 5: empty range", "web[1,3-5]"},
		{"web[1,x-3]", `character 7: invalid numeric range "x-3"`, "web[1,3-5]"},
		{"web[1-2-3]", `invalid numeric range "1-2-3"`, "web[1,3-5]"},
		{"web[5-1]", "character 5: range start 5 is greater than its end 1", "write 1-5"},
		{"web[-5]", "character 5: negative numbers", "web-[1-3]"},
		{"web[01-100]", "01 and 100 differ in length", "001-100"},
		{"web[1-9/0]", `invalid step "0"`, "web[1-9/2]"},
		{"web[5/2]", "a step requires a range", "web[1-9/2]"},
		{"a[1-2][3-4]", "character 7: two adjacent ranges form a single number", "[11-14,21-24]"},
		{"a[1-2]0[3-4]", "two adjacent ranges form a single number", "[11-14,21-24]"},
		{"a[1-5/2]0", "a step cannot be combined with digits after", "web[10-50/20]"},
		{"web1[8-12]", "character 5: digits before a range from 9 to 10", "web[18-19,110-112]"},
		{"web[1-101]", "character 5: more than 100 names", "label"},
		{"a[1-99],b[1-2]", "more than 100 names", "label"},
		{"a[1-20]b[1-20]", "character 10: more than 100 names", "label"},
		{"a[0-999999999999999999]", "more than 100 names", "label"},
		{"a[0-9999999999999999999]", "at most 18 digits", "individually"},
		{strings.Repeat("a[1-100],", 9) + "b", "the operands expand to more than 800 names", "once"},
		{"-[1-2]", `invalid host name "-1"`, "begin and end"},
		{strings.Repeat("a", 254), "name too long: 254 characters", "253"},
	} {
		s, err := Expand(c.expr, 100, Fleet{})
		if err == nil {
			t.Errorf("%.40q: %d names, want an error with %q", c.expr, len(s), c.want)
			continue
		}
		if fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), c.want) || !strings.Contains(fleet.HintOf(err), c.hint) {
			t.Errorf("%.40q: %v: %v (hint %q), want %q and hint %q", c.expr, fleet.KindOf(err), err, fleet.HintOf(err), c.want, c.hint)
		}
	}
	for _, most := range []int{0, -1} {
		if _, err := Expand("a", most, Fleet{}); err == nil {
			t.Errorf("a name with max %d was accepted", most)
		}
	}
}

func TestIsExpression(t *testing.T) {
	for s, want := range map[string]bool{
		"web01": false, "web-1.example.org": false, "mi-0123456789abcdef0": false, "": false,
		"web[1-2]": true, "a,b": true, "a!b": true, "a&b": true, "a^b": true, "a]": true,
	} {
		if got := IsExpression(s); got != want {
			t.Errorf("IsExpression(%q) = %v, want %v", s, got, want)
		}
	}
}

// TestRecorded compares with recorded ClusterShell output, so ClusterShell need not be
// installed. To record again: go test ./node/spec/nodeset -run TestRecorded -update
func TestRecorded(t *testing.T) {
	const file = "testdata/clustershell.tsv"
	if *update {
		exprs := expressions(rand.New(rand.NewPCG(3, 4)), 400)
		var b bytes.Buffer
		for i, answer := range oracle(t, exprs) {
			b.WriteString(exprs[i] + "\t" + answer + "\n")
		}
		if err := os.WriteFile(file, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSuffix(string(content), "\n"), "\n")
	if len(lines) < 400 {
		t.Fatalf("%s has %d answers", file, len(lines))
	}
	for _, line := range lines {
		expr, answer, _ := strings.Cut(line, "\t")
		compare(t, expr, answer)
	}
}

// TestAgainstClusterShell compares new random expressions with the installed ClusterShell. It
// runs only with -oracle, because a difference may be a ClusterShell quirk that needs manual
// review. TestRecorded always runs.
func TestAgainstClusterShell(t *testing.T) {
	if !*live {
		t.Skip("compares random expressions with ClusterShell; run with: go test ./node/spec/nodeset -oracle")
	}
	exprs := expressions(rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), 1000)
	for i, answer := range oracle(t, exprs) {
		compare(t, exprs[i], answer)
	}
}

// deliberate lists the errors for expressions that ClusterShell accepts but this package
// rejects on purpose.
var deliberate = []string{
	"are ambiguous", "a name cannot contain spaces", "invalid host name", "negative numbers", "invalid numeric range",
}

// compare checks an expression against ClusterShell's result, allowing only the differences
// listed in the package comment.
func compare(t *testing.T, expr, answer string) {
	t.Helper()
	got, err := Expand(expr, 100000, Fleet{})
	if err != nil && slices.ContainsFunc(deliberate, func(s string) bool { return strings.Contains(err.Error(), s) }) {
		return
	}
	if refused := answer == "refused"; refused != (err != nil) || !refused && !slices.Equal(got, sorted(answer)) {
		t.Errorf("%q: %q (%v)\nClusterShell: %s", expr, got, err, answer)
	}
}

// oracle evaluates all expressions with ClusterShell in one process, using the interpreter of
// its nodeset script.
func oracle(t *testing.T, exprs []string) []string {
	t.Helper()
	program, err := exec.LookPath("nodeset")
	if err != nil {
		t.Skip("ClusterShell's nodeset is not installed (Debian: apt-get install clustershell); only recorded results are compared")
	}
	script, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	line, _, _ := strings.Cut(string(script), "\n")
	interpreter := strings.Fields(strings.TrimPrefix(line, "#!"))
	if len(interpreter) == 0 || !strings.Contains(line, "python") {
		t.Skipf("%s is not ClusterShell's nodeset: its first line is %.80q", program, line)
	}
	cmd := exec.CommandContext(t.Context(), interpreter[0], append(interpreter[1:], "testdata/oracle.py")...)
	cmd.Env = append(os.Environ(), "PYTHONIOENCODING=utf-8")
	cmd.Stdin = strings.NewReader(strings.Join(exprs, "\n") + "\n")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	answers := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	if len(answers) != len(exprs) {
		t.Fatalf("%d answers to %d expressions", len(answers), len(exprs))
	}
	return answers
}

// expressions returns n random expressions that cover the whole notation. Some are malformed.
func expressions(random *rand.Rand, n int) []string {
	pick := func(of ...string) string { return of[random.IntN(len(of))] }
	number := func() string {
		return pick("", "", "0", "00") + fmt.Sprint(random.IntN(pow10(random.IntN(3)+1)))
	}
	item := func() string {
		a, width := random.IntN(120), 1+random.IntN(3)
		b := a + random.IntN(15)
		switch random.IntN(8) {
		case 0, 1:
			return number()
		case 2:
			return number() + "-" + number()
		case 3:
			return fmt.Sprintf("%d-%d/%d", a, b, random.IntN(5))
		case 4:
			return fmt.Sprintf("%0*d-%0*d", width, a, width, b)
		default:
			return fmt.Sprintf("%d-%d", a%12, a%12+random.IntN(4))
		}
	}
	bracket := func() string {
		s := "[" + item()
		for random.IntN(3) == 0 {
			s += "," + item()
		}
		return s + "]"
	}
	operand := func() string {
		switch random.IntN(8) {
		case 0:
			return pick("a", "b", "a.b", "web") + pick("", number())
		case 1:
			return "a" + pick("", number()) + bracket() + pick("", "-x", number(), ".d"+number())
		case 2, 3:
			return "a" + bracket()
		case 4, 5, 6:
			return "r" + pick(number(), bracket()) + "n" + pick(number(), bracket())
		default:
			return "r" + bracket() + "n" + bracket() + "p" + pick(number(), bracket())
		}
	}
	var out []string
	for range n {
		s := operand()
		for random.IntN(4) > 0 {
			s += pick("", "", " ") + pick(",", ",", "!", "&", "^") + pick("", "", " ") + operand()
		}
		if random.IntN(20) == 0 { // drop a byte
			i := random.IntN(len(s))
			s = s[:i] + s[i+1:]
		}
		if strings.TrimSpace(s) != "" {
			out = append(out, s)
		}
	}
	return out
}

func pow10(n int) int {
	p := 1
	for range n {
		p *= 10
	}
	return p
}

func FuzzParse(f *testing.F) {
	for _, s := range expressions(rand.New(rand.NewPCG(5, 6)), 50) {
		f.Add(s)
	}
	f.Add("a[0-999999999999999999/7]b[1-99999]")
	f.Fuzz(func(t *testing.T, expr string) {
		const most = 500
		names, err := Expand(expr, most, Fleet{})
		if err != nil {
			if fleet.KindOf(err) != fleet.Invalid || fleet.HintOf(err) == "" {
				t.Fatalf("%q: %v %v, hint %q", expr, fleet.KindOf(err), err, fleet.HintOf(err))
			}
			return
		}
		if len(names) > most {
			t.Fatalf("%q: %d names, at most %d", expr, len(names), most)
		}
		for _, name := range names {
			if err := fleet.CheckNodeName(name); err != nil {
				t.Fatalf("%q: %v", expr, err)
			}
		}
		again, err := Expand(strings.Join(names, ","), most, Fleet{})
		if err != nil || !slices.Equal(again, names) {
			t.Fatalf("%q: %q again: %q, %v", expr, names, again, err)
		}
	})
}
