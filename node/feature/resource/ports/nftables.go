package ports

// The nftables backend keeps its rules in the table "inet fleet", and changes no other table.
//
// The kernel loses its rules at a reboot, so they are also stored as a script. Every change rewrites
// that script and loads it. Each rule carries its own description in an nft comment, so the rules
// can be read back from the script or the kernel without parsing nft's syntax.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/lib/private"
)

const (
	portsFile   = "ports.nft" // the script that loads the table
	portsHeader = "# fleet ports 1: written by fleet:port, and loaded when the agent starts\n"
)

var ownChain = nftName{"inet", "fleet", "input"}

// nftScript replaces the table in one transaction. Each rule's comment is its String.
func nftScript(rules []portRule) string {
	var b strings.Builder

	// Deleting a missing table is an error, so the script first declares it.
	b.WriteString("table inet fleet\ndelete table inet fleet\n")
	if len(rules) == 0 {
		return b.String()
	}

	// Loopback traffic and open connections are never blocked.
	b.WriteString("table inet fleet {\n\tchain input {\n\t\ttype filter hook input priority -10; policy accept;\n" +
		"\t\tiif lo accept\n\t\tct state established,related accept\n")
	for _, r := range rules {
		b.WriteString("\t\t")
		if r.source.Addr().Is4() {
			fmt.Fprintf(&b, "ip saddr %s ", r.source)
		} else if r.source.IsValid() {
			fmt.Fprintf(&b, "ip6 saddr %s ", r.source)
		}
		fmt.Fprintf(&b, "%s dport %s %s comment %q\n", r.protocol, r.ports("-"), r.verdict(), r)
	}
	return b.String() + "\t}\n}\n"
}

// parseNftScript is the inverse of nftScript.
func parseNftScript(script string) (rules []portRule) {
	for line := range strings.Lines(script) {
		_, comment, _ := strings.Cut(line, " comment ")
		if r, ok := portRuleOf(strings.Trim(comment, "\"\n")); ok {
			rules = append(rules, r)
		}
	}
	return rules
}

// editNftables applies e to both the stored script and the kernel's table.
func (a *Action) editNftables(ctx context.Context, s *converge.Step, e edit) error {
	if s.Host.LookPath("nft") == "" {
		return errInactive
	}

	path := s.Host.File(portsFile)
	script, err := os.ReadFile(path)
	absent := errors.Is(err, fs.ErrNotExist)
	if err != nil && !absent {
		return err
	}
	if !absent && !strings.HasPrefix(string(script), portsHeader) {
		return fmt.Errorf("%s is damaged or has an unsupported version; remove it to continue", path)
	}

	kernel, err := readRuleset(ctx, s)
	if err != nil {
		return err
	}
	var loaded []portRule
	for _, rule := range kernel.rules[ownChain] {
		if parsed, ok := portRuleOf(rule.Comment); ok {
			loaded = append(loaded, parsed)
		}
	}

	// A rule that was added by hand may admit only a few sources, which the trace below would not notice.
	const fixedRules = 2 // for loopback traffic and open connections
	hasStrayRules := len(kernel.rules[ownChain]) > len(loaded)+fixedRules

	// To open a port to all sources, it is enough to take it out of the rules that close it, because
	// the chain accepts by default.
	r := e.rule
	stored := parseNftScript(string(script))
	opensToAll := func(o portRule) bool { return o.open && !o.source.IsValid() }
	wanted := slices.DeleteFunc(e.applyTo(stored), opensToAll)

	// The loaded rules are known only by their comments. So even if they match, check their effect,
	// by tracing a packet for each local address through fleet's chain.
	targets, err := localTargets(r, ownAddress(s).Addr())
	if err != nil {
		return err
	}
	sameRules := slices.Equal(wanted, stored) && slices.Equal(wanted, loaded) && !hasStrayRules
	if sameRules && (e.remove || kernel.withBaseChain(ownChain).check(r, targets) == nil) {
		return nil
	}

	// The change is undone if it cuts the host off from the fleet.
	oldScript := guard.SavedFile{Path: path, Absent: absent, Content: script, UID: os.Getuid(), GID: os.Getgid(), Mode: 0o600}
	undo := guard.Undo{
		Files:    []guard.SavedFile{oldScript},
		Commands: [][]string{{"nft", nftScript(loaded)}},
	}
	writeScript := func() error { return private.Replace(path, []byte(portsHeader+nftScript(wanted)), 0o600) }
	loadScript := [][]string{{"nft", "-f", path}}
	return a.changePort(ctx, s, e, backendNftables, undo, writeScript, loadScript)
}

// RestoreTable loads fleet's nftables table again, because the kernel loses it at a reboot.
func RestoreTable(ctx context.Context, host converge.Host) error {
	path := host.File(portsFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return host.RunDetached(ctx, []string{"nft", "-f", path})
}
