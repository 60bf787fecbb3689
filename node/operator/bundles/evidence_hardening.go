package bundles

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/operator/copying"
	"fleet/node/operator/hardening"
	"fleet/node/spec/nodeset"
	"fleet/node/system/digestfile"
)

// The files of evidence from a fleet that uses hardening scans.
const (
	hardeningFile = "hardening.json" // hardening.Report
	hardeningPage = "hardening.html"
	arfDir        = "hardening" // has a file SHA256.xml for each scan; hardeningFile has the digests
)

// addHardening adds the results of the hardening scans, and returns notes on what is missing.
func (f *Folder) addHardening(ctx context.Context, api *client.Client, nodes []fleet.NodeView, o *EvidenceOptions) (notes []string, _ error) {
	report, err := hardening.ReadReport(ctx, api, hardening.Selection{})
	if err != nil || report.IsEmpty() {
		return nil, err
	}

	var page bytes.Buffer
	if err := report.WriteHTML(&page); err != nil {
		return nil, err
	}
	if err := cmp.Or(f.saveJSON(hardeningFile, report), saveFile(filepath.Join(f.Dir, hardeningPage), page.Bytes())); err != nil {
		return nil, err
	}
	if err := f.list(hardeningFile, hardeningPage); err != nil || !o.WithARF {
		return nil, err
	}
	return f.addARFs(ctx, api, report.Scans, nodes, o)
}

// arfSource is a file that hosts have, with the digest that each has signed.
type arfSource map[fleet.NodeID]string

// addARFs copies OpenSCAP's report of each scan from its host. Of a scan by an agent before 0.6.0, it copies the XML results.
func (f *Folder) addARFs(ctx context.Context, api *client.Client, scans []hardening.Summary, nodes []fleet.NodeView,
	o *EvidenceOptions) (notes []string, _ error) {
	sources := map[string]arfSource{} // by path
	for _, s := range scans {
		file := cmp.Or(s.ARFFile, s.ResultFile)
		if file == "" {
			continue
		}

		// The host reports the path, and must not make the evidence carry any other file out.
		if name := path.Base(file); path.Base(path.Dir(file)) != "hardening" || (name != s.Profile+".arf" && name != s.Profile+".xml") {
			notes = append(notes, fmt.Sprintf("the evidence lacks a report of %s: it has the unexpected path %.200q", s.Name, file))
			continue
		}
		if sources[file] == nil {
			sources[file] = arfSource{}
		}
		sources[file][s.InstanceId] = cmp.Or(s.ARFSHA256, s.ResultSHA256)
	}

	for _, file := range slices.Sorted(maps.Keys(sources)) {
		hosts := slices.DeleteFunc(slices.Clone(nodes), func(n fleet.NodeView) bool { return sources[file][n.InstanceId] == "" })
		missing, err := f.collectARF(ctx, api, file, sources[file], hosts, o)
		if err != nil {
			return nil, err
		}
		for _, why := range slices.Sorted(maps.Keys(missing)) {
			notes = append(notes, fmt.Sprintf("the evidence lacks %s of %s: %s", path.Base(file), nodeset.Fold(missing[why]), why))
		}
	}
	return notes, nil
}

// collectARF copies one file from hosts, and returns the names of the hosts that failed, by reason.
func (f *Folder) collectARF(ctx context.Context, api *client.Client, file string, digests arfSource, hosts []fleet.NodeView,
	o *EvidenceOptions) (missing map[string][]string, err error) {
	staging := filepath.Join(f.Dir, "collecting")
	defer func() { err = errors.Join(err, rmtree.All(staging)) }()

	job := &copying.Copy{Options: copying.Options{
		Collect: true, Sources: []string{file}, Destination: staging, Comment: "evidence", Dial: o.Dial, Now: time.Now,
	}}
	result, err := job.Run(ctx, api, hosts)
	if err != nil {
		return nil, err
	}

	missing = map[string][]string{}
	for _, h := range result.Hosts {
		if h.Status == copying.Failed {
			missing[h.Reason] = append(missing[h.Reason], h.Name)
			continue
		}

		copied := filepath.Join(h.Path, path.Base(file))
		if info, err := os.Stat(h.Path); err == nil && !info.IsDir() {
			copied = h.Path
		}
		got, err := digestfile.Identify(copied)
		if err != nil || got.SHA256 != digests[h.InstanceId] {
			const why = "the file differs from the one that the host reported"
			missing[why] = append(missing[why], h.Name)
			continue
		}
		if err := f.keepARF(copied, got.SHA256); err != nil {
			return nil, err
		}
	}
	return missing, nil
}

func (f *Folder) keepARF(copied, sha256 string) error {
	name := path.Join(arfDir, sha256+".xml")
	if f.lists(name) {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(f.Dir, arfDir), 0o700); err != nil {
		return err
	}
	if err := os.Rename(copied, filepath.Join(f.Dir, name)); err != nil {
		return err
	}
	return f.list(name)
}
