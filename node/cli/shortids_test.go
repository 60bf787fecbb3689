package cli

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
)

func TestTablesShortenIDsFirst(t *testing.T) {
	table := display.NewTable("NAME", "ID", "REACH", "LABELS")
	table.Add("web1", "mi-0123456789abcdef0", "direct", "env=prod")
	written := func(width int) string {
		var out bytes.Buffer
		table.Write(&cmdenv.Results{W: &out, Width: width})
		return out.String()
	}

	for width, want := range map[int]string{
		0:  "web1  mi-0123456789abcdef0  direct  env=prod\n",
		44: "web1  mi-0123456789abcdef0  direct  env=prod\n",
		43: "web1  mi-01234567  direct  env=prod\n",
		34: "web1  direct  env=prod\n(hidden: ID; ",
		12: "web1  env=p…\n(hidden: ID, REACH; ",
	} {
		if got := written(width); !strings.Contains(got, want) {
			t.Errorf("%d columns: got\n%swant\n%s", width, got, want)
		}
	}

	table.Add("web2", "mi-01234567fffffffff", "direct", "env=prod")
	if got := written(43); strings.Contains(got, "mi-01234567 ") {
		t.Errorf("IDs with the same start were shortened:\n%s", got)
	}
}

func TestShortIDsCanBePasted(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	w.Width = 80

	// fleet runs a line, and returns the last group of a pattern that its output must match.
	fleet := func(typed, pattern string) string {
		t.Helper()
		code := w.run(t, typedWords(typed)...)
		match := regexp.MustCompile("(?m)" + pattern).FindStringSubmatch(w.stdout.String())
		if code != cmdenv.ExitDone || match == nil {
			t.Fatalf("%s: exit %d, want %s in\n%s%s", typed, code, pattern, &w.stdout, &w.stderr)
		}
		return match[len(match)-1]
	}

	fleet("node label node02 env=prod role=web", "")
	fleet("node ls", `REACH .*\n.*\nnode02 .*env=prod .*role=web`) // names make the ID the first column to go
	host := fleet("node show node02 -o name", `^mi-\w{8}`)
	fullID := fleet("node show "+host+" --stale -o name", host+`\w{9}$`)
	fleet("run '@*!"+host+"' --dry-run -- true", "node01")
	fleet("cp --dry-run shortids.go "+host+":"+shortDir(t), "node02")
	fleet("target put pasted "+host, "")
	fleet("target show pasted -o json", `"NodeSet": "`+fullID)

	// The words of a remote command are not expanded.
	fleet("exec "+host+" -- echo "+host, host+"$")
	fleet("run "+host+" -- echo "+host, host+"$")
	command := fleet("command ls", `^(\w{8}) .* echo `+host)
	fleet("command output "+command+" "+host, host+"$")

	fleet("activation create --name pasted --description 'too long for eighty columns'", "")
	activation := fleet("activation ls", `^(\w{8}) .* pasted`)
	fleet("activation show "+activation, "eighty")
	fleet("revoke activation "+activation, "ended")

	// A name may look like a short ID, but it cannot take over another host's.
	voter := fleet("node show node01 -o name", `^mi-\w{8}`)
	fleet("node rename node01 mi-00000000", "")
	fleet("node rename mi-00000000 "+host, "")
	w.check(t, cmdenv.ExitFailed, `^$`, `is ambiguous\n.*`+fullID, "run", host, "--", "true")
	w.check(t, cmdenv.ExitSession, `^$`, `is ambiguous`, "exec", "root@"+host, "--", "true")

	fleet("node rename "+voter+" node01", "")
	fleet("node rm --yes "+host, "")
	fleet("node show "+host, fullID)
}
