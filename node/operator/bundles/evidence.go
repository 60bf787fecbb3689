package bundles

// Evidence is a folder with a fleet's audit trail and its patch, hardening and compliance reports. A signed
// manifest lists the digest of each file, together with notes on any gaps in the data.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/rmtree"
	"fleet/node/operator/audit"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
	"fleet/node/transport"
)

// The files of evidence.
const (
	complianceFile = "compliance.json" // compliance.Evidence
	patchesFile    = "patches.json"    // []*patching.Host
	changesFile    = "patch-changes.json"
	auditFile      = "audit.jsonl"
	cvesFile       = "cves.json" // fleet.DescribeExposureResult; absent before release 0.5.0
)

// EvidenceOptions describe new evidence.
type EvidenceOptions struct {
	Period fleet.AuditPeriod // of the audit trail and the package changes
	MaxAge patching.MaxAge
	Key    identity.PrivateKey
	Now    time.Time

	// WithARF copies OpenSCAP's own report of each hardening scan from its host, with Dial.
	WithARF bool
	Dial    transport.DialFunc
}

// WriteEvidence writes the fleet's records to a new folder in dir.
func WriteEvidence(ctx context.Context, api *client.Client, dir string, o EvidenceOptions) (f *Folder, notes []string, err error) {
	name := fmt.Sprintf("evidence-%s-%s", filepath.Base(api.FleetName()), o.Now.UTC().Format("20060102T150405Z"))
	f = &Folder{
		Dir:      filepath.Join(dir, name),
		Manifest: Manifest{Kind: KindEvidence, Created: o.Now, Room: api.FleetName(), Fleet: api.Fleet()},
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, nil, err
	}

	// Evidence from the same second gets a numbered folder.
	for n := 2; ; n++ {
		err := os.Mkdir(f.Dir, 0o700)
		if err == nil {
			break
		}
		if !errors.Is(err, os.ErrExist) {
			return nil, nil, err
		}
		f.Dir = filepath.Join(dir, fmt.Sprint(name, "-", n))
	}

	f.Notes, err = f.addRecords(ctx, api, &o)
	if err == nil {
		err = f.sign(o.Key)
	}
	if err != nil {
		return nil, nil, errors.Join(err, rmtree.All(f.Dir))
	}
	return f, f.Notes, nil
}

// SaveRequest writes a fleet's request to dir, and returns its path. It replaces that fleet's earlier
// request, so the path is the same every month, and several fleets can share a disk.
func SaveRequest(dir, fleetName string, request *exportspec.Request) (string, error) {
	path := filepath.Join(dir, "request-"+filepath.Base(fleetName)+".json")
	return path, saveFile(path, request.Encode())
}

// addRecords writes the files of the evidence, and returns notes on what they lack.
func (f *Folder) addRecords(ctx context.Context, api *client.Client, o *EvidenceOptions) (notes []string, _ error) {
	// Export the audit trail first, because it needs the widest role.
	trail, err := audit.ExportFile(ctx, api, o.Period, filepath.Join(f.Dir, auditFile))
	if err != nil {
		return nil, fmt.Errorf("the audit trail: %w", err)
	}
	if len(trail.Gaps) > 0 {
		notes = append(notes, "the audit trail lacks Seq "+audit.Ranges(trail.Gaps))
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}
	gaps, err := historyGaps(filepath.Join(f.Dir, auditFile), nodes)
	if err != nil {
		return nil, err
	}
	notes = append(notes, gaps...)

	hosts := patching.NewSet(nodes, o.Now)
	if err := hosts.Load(ctx, api, o.MaxAge); err != nil {
		return nil, err
	}
	for _, h := range hosts.Hosts {
		h.Compliance = h.Verdict()
	}

	const today = "" // instead of a past day
	rules, err := compliance.Evaluate(ctx, api, today)
	if err != nil {
		return nil, err
	}

	const noLimit = 0
	var allHosts []string
	changes, err := patching.Changes(ctx, api, allHosts, o.Period.Since, noLimit)
	if err != nil {
		return nil, err
	}

	records := map[string]any{
		patchesFile:    hosts.Sorted(),
		complianceFile: compliance.NewReport(rules).Evidence(today, o.Now),
		changesFile:    changes,
	}

	// The other records are still evidence without the vulnerabilities. The signed note explains the gap.
	exposure, err := collectExposure(ctx, api)
	if err != nil {
		notes = append(notes, "the evidence lacks the CVEs: "+err.Error())
	} else {
		records[cvesFile] = exposure
	}

	if err := f.saveRecords(records); err != nil {
		return nil, err
	}
	hardeningNotes, err := f.addHardening(ctx, api, nodes, o)
	if err != nil {
		return nil, fmt.Errorf("the hardening results: %w", err)
	}
	return slices.Concat(notes, hosts.Notes, changes.Notes(), hardeningNotes), nil
}

// saveRecords writes each record to the JSON file that its key names. It then lists those files in
// the manifest, after the audit trail, which must already be in the folder.
func (f *Folder) saveRecords(records map[string]any) error {
	for name, value := range records {
		if err := f.saveJSON(name, value); err != nil {
			return err
		}
	}
	return f.list(append([]string{auditFile}, slices.Sorted(maps.Keys(records))...)...)
}

func (f *Folder) saveJSON(name string, value any) error {
	b, err := json.MarshalIndent(value, "", " ")
	if err != nil {
		return err
	}
	return saveFile(filepath.Join(f.Dir, name), append(b, '\n'))
}

// list adds files of the folder to the manifest.
func (f *Folder) list(names ...string) error {
	for _, name := range names {
		file, err := digestfile.Identify(filepath.Join(f.Dir, name))
		if err != nil {
			return err
		}
		f.Files = append(f.Files, Item{Entry: fileset.Entry{Name: name, File: file}})
	}
	return nil
}
