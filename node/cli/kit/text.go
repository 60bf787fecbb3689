package kit

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
)

// StatusText returns details, or status if details is empty.
func StatusText(status, details string) string { return cmp.Or(details, status) }

// Cut shortens s to at most n characters, including a final "...".
func Cut(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:n-3]) + "..."
}

func FirstLine(s string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return line
}

// Tilde abbreviates the home directory in path as "~".
func (e *Env) Tilde(path string) string {
	if rest, ok := strings.CutPrefix(path, e.Home+string(filepath.Separator)); ok && e.Home != "" {
		return "~/" + rest
	}
	return path
}

func RoleText(role string, leader bool) string {
	if leader {
		return "leader"
	}
	return role
}

// ReachText describes how the voters connect to a host.
func ReachText(reach, via string) string {
	if reach == fleet.ReachRelayed {
		return strings.TrimSpace(reach + " " + via)
	}
	return reach
}

func LabelText(labels map[string]string) string {
	all := operator.Map(slices.Sorted(maps.Keys(labels)), func(k string) string { return k + "=" + labels[k] })
	return strings.Join(all, " ")
}

// Until formats the time remaining until at.
func Until(now time.Time, at fleet.Instant) string {
	d := time.Unix(0, at.Nanos()).Sub(now)
	if d <= 0 {
		return "expired"
	}
	return "in " + Short(d)
}

// WriteTables writes the tables that have rows, each after an empty line.
func WriteTables(w io.Writer, tables ...*Table) {
	for _, t := range tables {
		if len(t.Rows) > 1 {
			fmt.Fprintln(w)
			t.Write(w)
		}
	}
}

// reserved lists shell keywords.
var reserved = strings.Fields("if then else elif fi for while until do done case esac select function time coproc in end switch foreach")

// ShellWord is like run.Quote, but for readability quotes only words that need it.
func ShellWord(w string) string {
	special := func(r rune) bool {
		switch {
		case '0' <= r && r <= '9', 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z':
			return false
		case r == '=':
			// Outside a flag, the shell could read "=" as a variable assignment.
			return w[0] != '-'
		}
		return !strings.ContainsRune("/.-_:%@,+", r)
	}

	if w == "" || strings.ContainsFunc(w, special) || slices.Contains(reserved, w) {
		return run.Quote(w)
	}
	return w
}

// JoinSet joins the parts that are not empty.
func JoinSet(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

func WriteHosts(w io.Writer, nodes []fleet.NodeView) {
	t := NewTable("NAME", "ID", "LABELS")
	for _, n := range nodes {
		t.Add(n.Name, string(n.InstanceId), LabelText(n.Labels))
	}
	t.Write(w)
}

func ShortRunID(r *fleet.ExecutionView) string { return fmt.Sprintf("%.8s", r.ExecutionId) }

// LastBackup returns the time of the newest successful backup, and how many voters report no problem.
func LastBackup(s fleet.BackupScheduleView) (last fleet.Instant, healthy string) {
	n := 0
	for _, v := range s.Voters {
		last = max(last, v.Last)
		if v.Problem == "" {
			n++
		}
	}
	return last, fmt.Sprintf("%d of %d voters", n, len(s.Voters))
}

// MaxHostList is the width, in columns, at which a list of hosts is cut.
const MaxHostList = 60

// ScriptCell shortens a script for a table, and hides the secrets in it.
func ScriptCell(script string) string { return Cut(WithoutSecrets(script), MaxHostList) }
