package definition

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// This file decides which baselines a patch command carries. Requests are signed,
// so clients bind the baselines and the leader checks the result, with the same code.
//
// A baseline defines which patches a host must have. To bind baselines is to copy them into the
// command's parameter Baselines. Each entry of that list has three parts, separated by line feeds:
//
//	web:3                            the baseline's name and, if it is a stored one, its version
//	mi-1 mi-2                        the hosts that use it, or * for all
//	{"OperatingSystem": "DEBIAN"}    its content

// PatchDocument is the built-in document that scans and installs, and PatchAction
// is the action of its step.
const (
	PatchDocument = "AWS-RunPatchBaseline"
	PatchAction   = "fleet:patch"

	// PatchActionV2 adds the inputs "like" and "via". It has a new name so that older hosts reject
	// the step. Otherwise they would ignore those inputs and install whatever their baseline
	// approves.
	PatchActionV2 = PatchAction + "V2"
	// PatchActionV3 adds support for "health", "undo", "hold" and "release".
	PatchActionV3 = PatchAction + "V3"
)

// PatchSteps returns the patch steps that a command runs on Linux, then those on Windows.
func PatchSteps(d *document.Document, parameters map[string][]string) ([]document.Step, error) {
	linux, err := document.StepsOf(d, parameters, document.PlatformLinux, PatchAction, PatchActionV2, PatchActionV3)
	if err != nil {
		return nil, err
	}
	//nolint:errcheck // a broken Windows step must not stop Linux hosts
	windows, _ := document.StepsOf(d, parameters, document.PlatformWindows, PatchAction, PatchActionV2, PatchActionV3)
	return append(linux, windows...), nil
}

// StaleListsNote is in the report of a 0.2.0 agent that could not refresh its package lists.
const StaleListsNote = "the lists of the mirrors are not all fresh"

// ExplicitBaselines marks a Baselines parameter as the operator's own choice. It
// is an entry that is addressed to no host, so hosts of every release skip it.
const ExplicitBaselines = "explicit\n-\n"

const everyHost = "*"

// originalSystems are the systems whose baselines hosts of every release can parse.
var originalSystems = []string{
	"DEBIAN", "UBUNTU", "RASPBIAN", "REDHAT_ENTERPRISE_LINUX", "ROCKY_LINUX", "ALMA_LINUX", "CENTOS", "ORACLE_LINUX",
	"AMAZON_LINUX_2023", "AMAZON_LINUX_2022",
}

// Carry encodes one entry of the Baselines parameter, which assigns a baseline to hosts. If
// hosts is empty, the entry applies to all hosts. A host uses the first entry that matches its
// ID and operating system.
func Carry(name string, hosts []fleet.NodeID, content []byte) string {
	var ids []string
	for _, h := range hosts {
		ids = append(ids, string(h))
	}
	if len(ids) == 0 {
		ids = []string{everyHost}
	}
	return name + "\n" + strings.Join(ids, " ") + "\n" + string(content)
}

// Carried splits an entry made by Carry.
func Carried(entry string) (name, hosts string, content []byte) {
	name, rest, _ := strings.Cut(entry, "\n")
	hosts, rest, _ = strings.Cut(rest, "\n")
	return name, hosts, []byte(rest)
}

// BindBaselines returns the Baselines parameter that gives each host the stored
// baseline of its patch group, or else the stored default for its system. groups
// maps each target to its patch group. The result is nil if no baseline applies.
func BindBaselines(stored []fleet.DefinitionView, groups map[fleet.NodeID]string) ([]string, error) {
	// A host uses the first entry that matches, so the entries are collected in the order in which
	// they must be read: originalSystems before newer ones, and patch groups before defaults.
	var original, newer struct{ groups, defaults []string }
	owners := claims{}
	ids := slices.Sorted(maps.Keys(groups))
	for i := range stored {
		v := &stored[i]
		b, err := ParseBaseline(v.Bytes())
		if err != nil {
			return nil, fmt.Errorf("baseline %s: %w", v.Name, err)
		}
		if err := owners.add(v.Name, b); err != nil {
			return nil, err
		}
		if !Patchable(b.OperatingSystem) {
			continue
		}

		section := &newer
		if slices.Contains(originalSystems, b.OperatingSystem) {
			section = &original
		}

		var hosts []fleet.NodeID
		for _, id := range ids {
			if slices.Contains(b.PatchGroups, groups[id]) {
				hosts = append(hosts, id)
			}
		}

		name := fmt.Sprintf("%s:%d", v.Name, v.Version)
		if len(hosts) > 0 {
			section.groups = append(section.groups, Carry(name, hosts, v.Bytes()))
		}
		if b.Default {
			section.defaults = append(section.defaults, Carry(name, nil, v.Bytes()))
		}
	}

	if len(newer.groups)+len(newer.defaults) > 0 {
		// Hosts read the entries in order, and an older host fails on a baseline for an operating
		// system that it does not know. Insert the predefined baselines first, so that it stops at a
		// match before reaching those entries.
		for _, system := range originalSystems {
			content, _ := PredefinedBaseline(predefined[system].name)
			original.defaults = append(original.defaults, Carry(predefined[system].name, nil, content))
		}
	}
	return slices.Concat(original.groups, original.defaults, newer.groups, newer.defaults), nil
}

// claims maps the description of a set of hosts to the baseline that applies to it.
type claims map[string]string

// add records the hosts that a baseline applies to. It fails if another baseline already has them.
func (c claims) add(name string, b *Baseline) error {
	var sets []string
	for _, group := range b.PatchGroups {
		sets = append(sets, "patch group "+group+" on "+b.OperatingSystem)
	}
	if b.Default {
		sets = append(sets, "all other hosts on "+b.OperatingSystem)
	}

	for _, set := range sets {
		if other := c[set]; other != "" && other != name {
			return fleet.Errorf(fleet.Invalid, "baselines %s and %s both apply to %s", other, name, set).
				WithHint("remove it from one of them: fleet baseline show %s --content", name)
		}
		c[set] = name
	}
	return nil
}

// IsBound reports whether a Baselines parameter has the form that BindBaselines
// returns. Any other list is the operator's own choice.
func IsBound(entries []string) bool {
	hasStored := false
	for _, entry := range entries {
		name, hosts, content := Carried(entry)
		if BuiltIn(name) {
			continue
		}
		b, err := ParseBaseline(content)
		hasVersion := strings.Contains(name, ":")
		if err != nil || !hasVersion {
			return false
		}

		// BindBaselines addresses only a default to every host, and lists hosts only for patch groups.
		if hosts == everyHost && !b.Default {
			return false
		}
		if hosts != everyHost && len(b.PatchGroups) == 0 {
			return false
		}
		hasStored = true
	}
	return hasStored
}

// CheckBaselines returns an error if a Baselines parameter omits stored baselines
// that apply to the targets, or was bound before baselines or labels changed.
func CheckBaselines(entries []string, stored []fleet.DefinitionView, groups map[fleet.NodeID]string) error {
	if len(entries) > 0 {
		// Skip the check if the operator chose the baselines. Older clients send --baseline as a
		// single entry for all hosts, without the ExplicitBaselines marker.
		_, hosts, _ := Carried(entries[0])
		oneForAll := len(entries) == 1 && hosts == everyHost
		if oneForAll || !IsBound(entries) {
			return nil
		}
	}

	want, err := BindBaselines(stored, groups)
	switch {
	case err != nil:
		return err
	case maps.Equal(assignments(entries, groups), assignments(want, groups)):
		return nil
	case len(entries) == 0:
		return fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "stored patch baselines apply to these hosts, but the request carries none").
			WithHint("run %s with a current fleet CLI or Go client, which adds them, or set BaselineOverride", PatchDocument)
	}
	return fleet.Errorf(fleet.Conflict, "the patch baselines in this request are out of date: a baseline or a host's patch group has changed").
		WithHint("send it again with a current fleet CLI or Go client, without the Baselines parameter")
}

// assignment pairs a baseline's NAME:VERSION with a host's ID, or with everyHost.
type assignment struct{ baseline, host string }

// assignments returns the pairs of stored baseline and target in a Baselines parameter. It ignores
// other hosts, because a command can be bound once and then sent to only some of its hosts.
func assignments(entries []string, targets map[fleet.NodeID]string) map[assignment]bool {
	pairs := map[assignment]bool{}
	for _, entry := range entries {
		name, hosts, _ := Carried(entry)
		if BuiltIn(name) {
			continue
		}
		for host := range strings.FieldsSeq(hosts) {
			if _, ok := targets[fleet.NodeID(host)]; ok || host == everyHost {
				pairs[assignment{baseline: name, host: host}] = true
			}
		}
	}
	return pairs
}
