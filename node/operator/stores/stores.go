// Package stores sends files to the store hosts, before a definition names them (see package filestore).
//
// A definition, such as a software package, does not contain its files. It has the digest of a
// manifest, which lists the digests of a set of files. Storing one takes three steps, in this order
// so that a failure never leaves a definition without its files:
//
//  1. Upload copies the files and the manifest to the store hosts.
//  2. Keep has each of those hosts verify and complete its set.
//  3. The definition is written.
//
// OnVoters.Put does all three, with the voters as the store hosts.
package stores

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/copying"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/fileset"
	"fleet/node/spec/policy"
	"fleet/node/system/digestfile"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// Transfer is what an upload needs from the front end.
type Transfer struct {
	Dial     transport.DialFunc
	Now      func() time.Time
	Progress func(text string)
}

// Permissions returns the caller's permissions, to predict a denial that would come after a long upload.
func Permissions(ctx context.Context, api *client.Client) (*policy.Permissions, error) {
	var who fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
	return policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles}), err
}

// MayUpload fails if the caller cannot store files on any host.
func MayUpload(may *policy.Permissions) error {
	for _, name := range []string{document.StoreFiles, document.KeepFiles} {
		request := policy.Request{Operation: policy.SendCommand, Account: "root", Document: name, Partial: true}
		if err := may.Check(request); err != nil {
			return err
		}
	}
	return nil
}

// Upload copies data to the hosts' stores. contents are in memory, and paths are local files that
// are already named by their digest. what describes the upload in messages.
func (t Transfer) Upload(ctx context.Context, api *client.Client, hosts []fleet.NodeView, what string,
	contents [][]byte, paths []string) error {
	dir, err := os.MkdirTemp("", "fleet-store-")
	if err != nil {
		return err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary

	for _, content := range contents {
		path := filepath.Join(dir, fleet.Sum(content).String())
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
		paths = append(paths, path)
	}

	job := &copying.Copy{Options: copying.Options{Store: true, Sources: paths, Comment: "store " + what, Dial: t.Dial, Now: t.Now}}
	watching, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		t.reportProgress(watching, job)
	}()
	result, err := job.Run(ctx, api, hosts)
	stop()
	<-stopped
	if err != nil {
		return err
	}

	for _, h := range result.Hosts {
		if h.Status == copying.Failed {
			return fleet.Errorf(fleet.Conflict, "cannot store the files on %s: %s", h.Name, h.Reason).
				WithHint("the fleet has not changed; repeat the command to resume")
		}
	}
	return nil
}

// reportProgress calls t.Progress every second, until ctx is done.
func (t Transfer) reportProgress(ctx context.Context, job *copying.Copy) {
	for sleep.For(ctx, time.Second) {
		p := job.Progress()
		if p.Total <= 0 {
			continue
		}
		activity := "storing"
		if p.Reading {
			activity = "reading"
		}
		t.Progress(fmt.Sprintf("%s %d%% of %s", activity, p.Present*100/p.Total, operator.Size(uint64(p.Total))))
	}
}

// Run runs a built-in document for an upload, and fails unless it succeeds on all hosts.
func Run(ctx context.Context, api *client.Client, hosts []fleet.NodeView, what, name string, parameters map[string][]string,
	each func(fleet.CommandID, *fleet.InvocationEvent) error) error {
	_, failures, err := run.Each(ctx, api, hosts, name, parameters, run.Options{Comment: "store " + what}, each)
	if err == nil && len(failures) > 0 {
		err = fleet.Errorf(fleet.Conflict, "cannot store %s; %s", what, strings.Join(failures, "; ")).WithHint("the fleet has not changed")
	}
	return err
}

// Keep has each host verify its copy of a set, and get what it lacks from the others or from more hosts.
func Keep(ctx context.Context, api *client.Client, hosts []fleet.NodeView, what, manifest string, more ...fleet.NodeID) error {
	sources := targets.IDs(hosts)
	for _, id := range more {
		sources = append(sources, string(id))
	}
	sorted := slices.Sorted(slices.Values(sources))

	parameters := map[string][]string{
		"manifest": {manifest},
		"from":     slices.Compact(sorted),
	}
	return Run(ctx, api, hosts, what, document.KeepFiles, parameters, nil)
}

// OnVoters stores the files of definitions on the voters.
type OnVoters struct {
	Transfer
	Notes []string // warnings for the user

	api    *client.Client
	typ    string
	voters []fleet.NodeView

	versions map[string]uint32 // the version of each definition at Begin, to detect concurrent changes
	lost     map[string]bool   // see Lost
}

// Lost returns the definitions of a type of which no voter has confirmed a complete copy.
func Lost(ctx context.Context, api *client.Client, typ string) (map[string]bool, error) {
	var found fleet.DescribeStoresResult
	err := ops.DescribeStores.Call(ctx, api, fleet.DescribeStoresRequest{Type: typ}, &found)
	return lostOf(found.Stores), err
}

func lostOf(stores []fleet.StoreView) map[string]bool {
	lost := map[string]bool{}
	for _, v := range stores {
		for name, missing := range v.Missing {
			if missing == 0 {
				lost[name] = false // one complete copy is enough
			} else if _, seen := lost[name]; !seen {
				lost[name] = true
			}
		}
	}
	return lost
}

// Begin checks that the caller may store definitions of a type, and that enough voters answer.
func Begin(ctx context.Context, api *client.Client, typ string, t Transfer) (*OnVoters, error) {
	const anyName = "" // which only a permission without limits covers
	return BeginFor(ctx, api, typ, anyName, t)
}

// BeginFor is Begin for one definition, which a role can allow by the prefix of its name.
func BeginFor(ctx context.Context, api *client.Client, typ, name string, t Transfer) (*OnVoters, error) {
	stored, err := definitions.All(ctx, api, typ)
	if err != nil {
		return nil, err
	}
	may, err := Permissions(ctx, api)
	if err != nil {
		return nil, err
	}
	if err := may.Check(policy.Request{Operation: definition.Of(typ).Operation(), Name: name}); err != nil {
		return nil, err
	}
	if err := MayUpload(may); err != nil {
		return nil, err
	}

	var found fleet.DescribeStoresResult
	if err := ops.DescribeStores.Call(ctx, api, fleet.DescribeStoresRequest{Type: typ}, &found); err != nil {
		return nil, err
	}
	s := &OnVoters{Transfer: t, api: api, typ: typ, versions: map[string]uint32{}, lost: lostOf(found.Stores)}
	for i := range stored {
		s.versions[stored[i].Name] = stored[i].Version
	}

	ready, absent := splitByReadiness(found.Stores)
	if len(absent) > 0 {
		// The upload can go ahead without some voters, but not with a single copy.
		const minCopies = 2
		if len(ready) < minCopies {
			return nil, fleet.Errorf(fleet.Conflict, "too few voters can store the files; %s", strings.Join(absent, "; "))
		}
		s.Notes = []string{"these voters get their copy later: " + strings.Join(absent, "; ")}
	}

	s.voters, err = targets.Describe(ctx, api, fleet.DescribeNodesRequest{Nodes: ready})
	return s, err
}

// splitByReadiness returns the IDs of the stores that can take files now, and "NAME: REASON" for the others.
func splitByReadiness(stores []fleet.StoreView) (ready, absent []string) {
	for _, v := range stores {
		if v.Error == "" && v.Spare > 0 {
			ready = append(ready, string(v.InstanceId))
		} else {
			absent = append(absent, v.Name+": "+cmp.Or(v.Error, "a store needs more than 256 MiB and 5% of its disk free"))
		}
	}
	return ready, absent
}

// Store uploads manifests and files that are named by their digest, and has each voter verify the sets.
func (o *OnVoters) Store(ctx context.Context, manifests [][]byte, paths []string) error {
	what := definition.Of(o.typ).Plural()
	if err := o.Upload(ctx, o.api, o.voters, what, manifests, paths); err != nil {
		return err
	}
	for _, manifest := range manifests {
		if err := Keep(ctx, o.api, o.voters, what, fleet.Sum(manifest).String()); err != nil {
			return err
		}
	}
	return nil
}

// Item is a definition and its file.
type Item struct {
	Name    string
	Path    string                                   // in a temporary folder; Put renames the file
	Content func(fleet.FileSet, fileset.File) []byte // returns the definition
}

// Put uploads the files, and then writes the definitions. It reports for each whether it was new or
// had lost its file. It fails for one that someone else has changed since Begin.
func (o *OnVoters) Put(ctx context.Context, items []Item) (changed []bool, _ error) {
	var manifests [][]byte
	var paths []string
	var changes []client.Change
	for _, item := range items {
		file, err := digestfile.Identify(item.Path)
		if err != nil {
			return nil, err
		}
		manifest := fileset.NewManifest([]fileset.Entry{{Name: item.Name, File: file}}).Encode()
		content := item.Content(fleet.FileSet{Manifest: fleet.Sum(manifest).String()}, file)
		if err := definitions.Check(o.typ, item.Name, content, nil); err != nil {
			return nil, err
		}

		// Store requires files that are named by their digest.
		path := filepath.Join(filepath.Dir(item.Path), file.SHA256)
		if err := os.Rename(item.Path, path); err != nil {
			return nil, err
		}

		manifests = append(manifests, manifest)
		paths = append(paths, path)
		changes = append(changes, definitions.NewVersion(item.Name, content, nil))
	}

	if err := o.Store(ctx, manifests, paths); err != nil {
		return nil, err
	}
	return o.define(ctx, changes)
}

// define writes definitions whose files are stored. Its results are those of Put.
func (o *OnVoters) define(ctx context.Context, changes []client.Change) (changed []bool, _ error) {
	const withoutContents = false
	for _, change := range changes {
		newest, err := definitions.Newest(ctx, o.api, o.typ, withoutContents, change.Name)
		if err != nil {
			return nil, err
		}
		v := newest[change.Name]
		if !v.Removed && v.Version != o.versions[change.Name] {
			return nil, fleet.Errorf(fleet.Conflict, "another command has replaced %s meanwhile", change.Name).WithHint("repeat this one")
		}

		done, err := definitions.Put(ctx, o.api, o.typ, []client.Change{change}, &v.Version)
		if err != nil {
			return nil, err
		}
		isNewVersion := !done[0].Unchanged
		restoredFile := o.lost[change.Name]
		changed = append(changed, isNewVersion || restoredFile)
	}
	return changed, nil
}
