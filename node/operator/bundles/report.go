package bundles

// An air-gapped fleet, called a room, exports its patch and compliance results as evidence: a folder
// with a signed manifest. This file verifies and summarizes such folders outside the room.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/audit"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// Room is the verified evidence of one fleet.
type Room struct {
	Name       string     `json:"Name"`
	Fleet      fleet.ID   `json:"Fleet"`
	Collected  time.Time  `json:"Collected"`
	Signer     string     `json:"Signer"`
	Folder     string     `json:"Folder"`
	AuditLines int        `json:"AuditLines"`
	Changes    int        `json:"Changes"` // of packages
	Hosts      []RoomHost `json:"Hosts"`
	CVEs       *CVECounts `json:"CVEs,omitempty"` // nil if the evidence lacks them
	Notes      []string   `json:"Notes,omitempty"`
}

// RoomHost is the state of one host when the evidence was collected.
type RoomHost struct {
	InstanceId fleet.NodeID            `json:"InstanceId"`
	Name       string                  `json:"Name"`
	Status     string                  `json:"Status"`  // of its patches and all rules together
	Patches    string                  `json:"Patches"` // see patching.Host.Verdict
	Missing    int                     `json:"Missing"` // approved patches that are not installed
	Snapshot   *patchspec.SnapshotUsed `json:"Snapshot,omitempty"`
	Broken     []string                `json:"Broken,omitempty"`  // rules
	Unknown    []string                `json:"Unknown,omitempty"` // rules
	Reason     string                  `json:"Reason,omitempty"`

	// Installed patches that make the host non-compliant.
	PendingReboot int `json:"PendingReboot,omitempty"`
	Rejected      int `json:"Rejected,omitempty"`
}

// Count returns the number of hosts with a status.
func (r *Room) Count(status string) (n int) {
	for _, h := range r.Hosts {
		if h.Status == status {
			n++
		}
	}
	return n
}

// FindEvidence returns dir if it is evidence, and otherwise the evidence directly in it.
func FindEvidence(dir string) (found []string) {
	if _, err := os.Stat(manifestPath(dir, KindEvidence)); err == nil {
		return []string{dir}
	}

	entries, _ := os.ReadDir(dir) //nolint:errcheck // then there is none
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		namedAsEvidence := entry.IsDir() && strings.HasPrefix(entry.Name(), "evidence-")
		if _, err := os.Stat(manifestPath(path, KindEvidence)); err == nil || namedAsEvidence {
			found = append(found, path)
		}
	}
	return found
}

// SignerHint is the remedy for a signer that the user has not named.
const SignerHint = `compare it with the output of "fleet bundle key FILE" where it was signed; if they match, add --signer KEY`

// ReadEvidence verifies a folder of evidence, and the fleet's own signature on its audit trail.
func ReadEvidence(ctx context.Context, dir string, signers []string) (*Room, error) {
	f, err := Open(dir, KindEvidence)
	if err != nil {
		return nil, err
	}
	if err := f.CheckSigner(signers, SignerHint); err != nil {
		return nil, err
	}
	if err := f.Verify(ctx, func(string) {}); err != nil {
		return nil, err
	}

	room := &Room{
		Name:      f.Room,
		Fleet:     f.Fleet,
		Collected: f.Created,
		Signer:    f.Signer.Text(),
		Folder:    f.Dir,
		Hosts:     []RoomHost{},
		Notes:     f.Notes,
	}

	var hosts []patching.Host
	var rules compliance.Evidence
	var changes patching.History
	readers := map[string]func(*os.File) error{
		patchesFile:    decodeJSONInto(&hosts),
		complianceFile: decodeJSONInto(&rules),
		changesFile:    decodeJSONInto(&changes),
		auditFile:      room.readAudit,
	}
	if f.lists(cvesFile) { // the only optional file
		readers[cvesFile] = room.readExposure
	}
	for name, read := range readers {
		if err := f.readListedFile(name, read); err != nil {
			return nil, err
		}
	}

	room.Changes = len(changes.Changes)
	room.addHosts(hosts, rules.Rules)
	return room, nil
}

func decodeJSONInto(v any) func(*os.File) error {
	return func(file *os.File) error { return json.NewDecoder(file).Decode(v) }
}

// readListedFile passes one of the folder's files to read. It rejects a file that the manifest
// does not list, because Verify has not checked it.
func (f *Folder) readListedFile(name string, read func(*os.File) error) error {
	if !f.lists(name) {
		return fleet.Errorf(fleet.Corrupt, "the manifest of %s does not list %s", f.Dir, name)
	}

	path := filepath.Join(f.Dir, name)
	file, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	readErr := read(file)
	if err := errors.Join(readErr, file.Close()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// lists reports whether the manifest has a file.
func (f *Folder) lists(name string) bool {
	return slices.ContainsFunc(f.Files, func(i Item) bool { return i.Name == name })
}

func (r *Room) readAudit(file *os.File) error {
	report, err := audit.Verify(file, r.Fleet)
	if err != nil {
		return err
	}
	if len(report.Problems) > 0 {
		return fleet.Errorf(fleet.Corrupt, "%s", report.Problems[0].Message)
	}
	r.AuditLines = report.Lines // the manifest's notes have its gaps
	return nil
}

// addHosts combines each host's patch report with its results for the compliance rules. The worst
// of them is its status. A rule that could not be evaluated counts as unknown on every host.
func (r *Room) addHosts(hosts []patching.Host, rules []compliance.RuleEvidence) {
	broken, unknown := map[fleet.NodeID][]string{}, map[fleet.NodeID][]string{}
	var failed []string // rules without a result for any host
	for _, rule := range rules {
		if rule.Problem != "" {
			failed = append(failed, rule.Rule)
			r.Notes = append(r.Notes, "rule "+rule.Rule+": "+rule.Problem)
		}
		for _, v := range rule.Hosts {
			if v.Status == patching.NonCompliant {
				broken[v.ID] = append(broken[v.ID], rule.Rule)
			} else if v.Status != patching.Compliant {
				unknown[v.ID] = append(unknown[v.ID], rule.Rule)
			}
		}
	}

	for i := range hosts {
		p := &hosts[i]
		h := RoomHost{
			InstanceId: p.InstanceId,
			Name:       p.Name,
			Patches:    p.Compliance,
			Reason:     p.Explain(),
			Broken:     broken[p.InstanceId],
			Unknown:    slices.Concat(unknown[p.InstanceId], failed),
		}
		if p.Report != nil {
			h.Missing = len(p.Report.Of(patchspec.Missing, patchspec.Failed))
			h.PendingReboot = len(p.Report.Of(patchspec.PendingReboot))
			h.Rejected = len(p.Report.Of(patchspec.InstalledRejects))
			h.Snapshot = p.Report.Snapshot
		}

		switch {
		case h.Patches == patching.NonCompliant || len(h.Broken) > 0:
			h.Status = patching.NonCompliant
		case h.Patches != patching.Compliant || len(h.Unknown) > 0:
			h.Status = patching.Unknown
		default:
			h.Status = patching.Compliant
		}
		r.Hosts = append(r.Hosts, h)
	}
}

// Newest keeps the newest evidence of each fleet and signer, and sorts it by name.
func Newest(rooms []*Room) []*Room {
	slices.SortStableFunc(rooms, func(a, b *Room) int {
		return cmp.Or(
			cmp.Compare(a.Fleet, b.Fleet),
			cmp.Compare(a.Signer, b.Signer),
			b.Collected.Compare(a.Collected), // newest first, because CompactFunc keeps the first
			cmp.Compare(b.Folder, a.Folder),
		)
	})
	rooms = slices.CompactFunc(rooms, func(a, b *Room) bool { return a.Fleet == b.Fleet && a.Signer == b.Signer })
	slices.SortStableFunc(rooms, func(a, b *Room) int { return cmp.Compare(a.Name, b.Name) })
	return rooms
}
