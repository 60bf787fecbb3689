package snapshots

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
	"fleet/node/feature/filestore"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/copying"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/snapshot"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// Options say how a snapshot is kept. For a new one, zero values are those of the newest snapshot.
type Options struct {
	Stores     []string // node sets; Voters alone selects whichever hosts are voters
	MaxAgeDays int

	Dial     transport.DialFunc
	Now      func() time.Time
	Progress func(text string)
}

// Voters is a value of Options.Stores.
const Voters = "voters"

// Storing stores one snapshot: on its hosts first, and then in the log.
type Storing struct {
	Options
	View           // the caller sets Manifest, Created, Size, Skip and Origin of a new snapshot
	Notes []string // warnings for the user

	Earlier []*View // all snapshots, newest first

	api       *client.Client
	may       *policy.Permissions
	existing  *View
	stores    []fleet.StoreView // those that answer
	manifests map[*View]*filestore.Manifest
}

// Begin checks that the caller may store a snapshot, and that enough store hosts answer.
func Begin(ctx context.Context, api *client.Client, name string, o Options) (*Storing, error) {
	s := &Storing{Options: o, api: api}
	named, err := s.namedStores(ctx)
	if err := cmp.Or(snapshot.CheckName(name), err); err != nil {
		return nil, err
	}
	all, states, err := WithCopies(ctx, api, named...)
	if err != nil {
		return nil, err
	}
	if s.existing, _ = Find(all, name); s.existing != nil && s.existing.Name != name {
		return nil, fleet.Errorf(fleet.Invalid, "%s is a label of snapshot %s", name, s.existing.Name).WithHint("use the name of a snapshot")
	} else if s.existing != nil {
		s.View = *s.existing
	} else if len(all) >= snapshot.Max {
		return nil, fleet.Errorf(fleet.TooLarge, "a fleet can have %d snapshots", snapshot.Max).WithHint("remove old ones: fleet snapshot rm NAME")
	} else if s.View.Labels = []string{}; len(all) > 0 {
		s.View.Stores, s.View.MaxAgeDays = all[0].Stores, all[0].MaxAgeDays
	}
	s.Name, s.Earlier, s.View.MaxAgeDays = name, all, cmp.Or(o.MaxAgeDays, s.View.MaxAgeDays, snapshot.DefaultMaxAgeDays)
	if len(o.Stores) > 0 {
		s.View.Stores = named
	}
	return s, cmp.Or(s.mayDefine(ctx), s.chooseStores(states))
}

// mayDefine predicts the denial of the last step, which can come after a long upload.
func (s *Storing) mayDefine(ctx context.Context) error {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, s.api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return err
	}
	s.may = policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles})
	return s.may.Check(policy.Request{Operation: definition.Of(fleet.SnapshotType).Operation()})
}

// MayUpload fails if the caller cannot store files on any host.
func (s *Storing) MayUpload() (err error) {
	for _, name := range []string{document.StoreFiles, document.KeepFiles} {
		err = cmp.Or(err, s.may.Check(policy.Request{Operation: policy.SendCommand, Account: "root", Document: name, Partial: true}))
	}
	return err
}

func (s *Storing) namedStores(ctx context.Context) ([]fleet.NodeID, error) {
	if len(s.Options.Stores) == 0 || slices.Equal(s.Options.Stores, []string{Voters}) {
		return nil, nil
	}
	hosts, err := targets.Resolve(ctx, s.api, targets.Selector{Sets: s.Options.Stores})
	if err == nil {
		err = hosts.Require()
	}
	if err != nil {
		return nil, fmt.Errorf("--store: %w", err)
	}
	for _, n := range hosts.Nodes {
		if n.Platform != "" {
			return nil, fleet.Errorf(fleet.Invalid, "--store: %s runs %s, and a store requires Linux", n.Name, n.Platform)
		}
	}
	if len(hosts.Nodes) > snapshot.MaxStores {
		return nil, fleet.Errorf(fleet.Invalid, "--store selects %d hosts; the limit is %d", len(hosts.Nodes), snapshot.MaxStores)
	}
	return slices.Sorted(slices.Values(operator.Map(hosts.Nodes, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId }))), nil
}

func (s *Storing) chooseStores(states []fleet.StoreView) error {
	var absent []string
	for _, store := range states {
		switch {
		case len(s.View.Stores) == 0 && !store.Voter, len(s.View.Stores) > 0 && !slices.Contains(s.View.Stores, store.InstanceId):
		case store.Error != "":
			absent = append(absent, store.Name+": "+store.Error)
		default:
			s.stores = append(s.stores, store)
		}
	}
	switch {
	case s.existing != nil && len(s.Options.Stores) == 0 && s.Options.MaxAgeDays != 0: // the limit can change while stores are off
	case len(absent) > 0 && len(s.stores) < 2:
		return fleet.Errorf(fleet.Conflict, "fewer than two store hosts are available; %s", strings.Join(absent, "; ")).WithHint("repair them, or name others with --store")
	case len(absent) > 0:
		s.Notes = append(s.Notes, "these stores get their copy later: "+strings.Join(absent, "; "))
	case len(s.stores) == 1:
		s.Notes = append(s.Notes, "only "+s.stores[0].Name+" stores the snapshot; name two or more hosts with --store")
	}
	return nil
}

// Exists reports whether a snapshot has the name already.
func (s *Storing) Exists() bool { return s.existing != nil }

// Describe sets what a new snapshot consists of, and fails if its name is taken.
func (s *Storing) Describe(manifest string, size int64, created time.Time, skip []string, origin string) error {
	s.Manifest, s.Size, s.Created, s.Skip, s.Origin = manifest, size, created.UTC().Format(time.RFC3339), skip, origin
	if s.existing != nil && !s.existing.SameFiles(&s.Snapshot) {
		return fleet.Errorf(fleet.Conflict, "snapshot %s exists with other files, and they cannot change", s.Name).WithHint("choose another name")
	}
	_, err := snapshot.Parse(snapshot.Encode(&s.Snapshot))
	return err
}

// Held returns the files of the earlier snapshots.
func (s *Storing) Held(ctx context.Context) (held []patch.Held) {
	held, s.manifests, s.Notes = heldBy(ctx, s.api, s.Earlier, s.Notes)
	return held
}

func heldBy(ctx context.Context, api *client.Client, all []*View, notes []string) (held []patch.Held, _ map[*View]*filestore.Manifest, _ []string) {
	manifests, seen := map[*View]*filestore.Manifest{}, map[filestore.File]bool{}
	for _, v := range all {
		m, err := v.ReadManifest(ctx, api)
		if err != nil {
			notes = append(notes, err.Error())
			continue
		}
		manifests[v] = m
		h := patch.Held{In: "snapshot " + v.Name}
		for _, e := range m.Files {
			if !seen[e.File] {
				seen[e.File], h.Files = true, append(h.Files, e)
			}
		}
		if h.Files != nil {
			held = append(held, h)
		}
	}
	return held, manifests, notes
}

// CheckSpace fails if a store cannot take the files that it lacks. Call Held first.
func (s *Storing) CheckSpace(m *filestore.Manifest) error {
	for _, store := range s.stores {
		has, needed := map[filestore.File]bool{}, int64(0)
		for v, earlier := range s.manifests {
			if _, stores := store.Missing[v.Name]; stores {
				for _, e := range earlier.Files {
					has[e.File] = true
				}
			}
		}
		for _, f := range m.Distinct() {
			if !has[f] {
				needed += f.Size
			}
		}
		if needed > store.Spare {
			return fleet.Errorf(fleet.TooLarge, "not enough disk space on %s: the snapshot needs %s, and it can spare %s", store.Name, operator.Size(uint64(needed)), operator.Size(uint64(store.Spare))).
				WithHint("remove old snapshots (fleet snapshot rm), free some space, or name other hosts with --store")
		}
	}
	return nil
}

func (s *Storing) storeHosts(ctx context.Context) ([]fleet.NodeView, error) {
	return targets.Describe(ctx, s.api, fleet.DescribeNodesRequest{Nodes: operator.Map(s.stores, func(v fleet.StoreView) string { return string(v.InstanceId) })})
}

// Upload sends a manifest, and files that are named by their digest, to the stores.
func (s *Storing) Upload(ctx context.Context, m *filestore.Manifest, paths []string) error {
	hosts, err := s.storeHosts(ctx)
	if err != nil {
		return err
	}
	return s.upload(ctx, hosts, m.Encode(), paths)
}

func (s *Storing) upload(ctx context.Context, hosts []fleet.NodeView, content []byte, paths []string) error {
	dir, err := os.MkdirTemp("", "fleet-snapshot-")
	if err != nil {
		return err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary
	path := filepath.Join(dir, fleet.Sum(content).String())
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return err
	}
	job := &copying.Copy{Options: copying.Options{Store: true, Sources: append(paths, path), Comment: "store snapshot " + s.Name, Dial: s.Dial, Now: s.Now}}
	watching, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for sleep.For(watching, time.Second) {
			if p := job.Progress(); p.Total > 0 {
				s.Progress(fmt.Sprintf("%s %d%% of %s", map[bool]string{true: "reading", false: "storing"}[p.Reading], p.Present*100/p.Total, operator.Size(uint64(p.Total))))
			}
		}
	}()
	result, err := job.Run(ctx, s.api, hosts)
	stop()
	<-stopped
	for _, h := range result.Hosts {
		if err == nil && h.Status == copying.Failed {
			err = fleet.Errorf(fleet.Conflict, "cannot store the files on %s: %s", h.Name, h.Reason).WithHint("the fleet has not changed; repeat the command to resume")
		}
	}
	return err
}

// Finish has each store verify its copy, and get what it lacks from the other stores or from more
// hosts. It then writes the definition, and reports whether that has changed.
func (s *Storing) Finish(ctx context.Context, more ...fleet.NodeID) (changed bool, _ error) {
	for _, v := range s.Earlier {
		more = append(more, operator.Map(v.Copies, func(c Copy) fleet.NodeID { return c.InstanceId })...)
	}
	hosts, err := s.storeHosts(ctx)
	if err != nil {
		return false, err
	}
	from := append(targets.IDs(hosts), operator.Map(more, func(id fleet.NodeID) string { return string(id) })...)
	s.Progress("verifying the copies on " + strings.Join(operator.Map(s.stores, func(v fleet.StoreView) string { return v.Name }), ", "))
	parameters := map[string][]string{"manifest": {s.Manifest}, "from": slices.Compact(slices.Sorted(slices.Values(from)))}
	err = s.runOn(ctx, hosts, document.KeepFiles, parameters, func(fleet.CommandID, *fleet.InvocationEvent) error { return nil })
	if err != nil {
		return false, err
	}
	s.Copies = operator.Map(s.stores, func(v fleet.StoreView) Copy { return Copy{InstanceId: v.InstanceId, Name: v.Name} })
	return s.define(ctx)
}

func (s *Storing) define(ctx context.Context) (changed bool, _ error) {
	content := snapshot.Encode(&s.Snapshot)
	if err := definitions.Check(fleet.SnapshotType, s.Name, content, nil); err != nil {
		return false, err
	}
	done, err := definitions.Put(ctx, s.api, fleet.SnapshotType, []client.Change{definitions.NewVersion(s.Name, content, nil)}, nil)
	return err == nil && !done[0].Unchanged, err
}

// Set changes the stores or the age limit of a snapshot. New stores get their copy first.
func Set(ctx context.Context, api *client.Client, name string, o Options) (s *Storing, changed bool, err error) {
	all, err := List(ctx, api)
	if err != nil {
		return nil, false, err
	}
	v, err := Find(all, name)
	if err == nil {
		s, err = Begin(ctx, api, v.Name, o)
	}
	switch {
	case err != nil:
	case len(o.Stores) == 0:
		changed, err = s.define(ctx)
	default:
		changed, err = s.Finish(ctx)
	}
	return s, changed, err
}

// runOn runs a built-in document, and fails unless it succeeds on all hosts.
func (s *Storing) runOn(ctx context.Context, hosts []fleet.NodeView, name string, parameters map[string][]string, each func(fleet.CommandID, *fleet.InvocationEvent) error) error {
	failures, err := runOn(ctx, s.api, hosts, name, parameters, "store snapshot "+s.Name, each)
	if err == nil && len(failures) > 0 {
		err = fleet.Errorf(fleet.Conflict, "cannot store snapshot %s; %s", s.Name, strings.Join(failures, "; ")).WithHint("the fleet has not changed")
	}
	return err
}

// runOn calls each for the hosts on which a built-in document succeeds, and describes the others.
// If ctx ends, it cancels the command.
func runOn(ctx context.Context, api *client.Client, hosts []fleet.NodeView, name string, parameters map[string][]string, comment string,
	each func(fleet.CommandID, *fleet.InvocationEvent) error) (failures []string, _ error) {
	command, err := run.BuiltIn(name, parameters, run.Options{Comment: comment})
	if err == nil {
		_, err = command.Bind(ctx, api, targets.Named(hosts))
	}
	if err != nil {
		return nil, err
	}
	sent, err := command.Send(ctx, api)
	if err != nil {
		return nil, err
	}
	id, names, failed := fleet.CommandID(sent.CommandId), targets.NamesByID(hosts), map[string][]string{}
	err = run.Wait(ctx, api, fleet.WatchCommandRequest{CommandId: id, Output: true}, 24*time.Hour, func(i *fleet.InvocationEvent) error {
		why := ""
		if i.StatusDetails != fleet.Success.Details() {
			why = lastLine(ctx, api, id, i)
		} else if err := each(id, i); err != nil {
			why = err.Error()
		}
		if why != "" {
			failed[why] = append(failed[why], names[i.InstanceId])
		}
		return nil
	})
	if ctx.Err() != nil {
		cancelling, stop := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer stop()
		_ = run.Cancel(cancelling, api, id, nil) //nolint:errcheck // the command only adds stored files
	}
	for why, hosts := range failed {
		failures = append(failures, fleet.FewOf(hosts)+": "+why)
	}
	slices.Sort(failures)
	return failures, err
}

// lastLine returns why a step failed. Its reason may be truncated.
func lastLine(ctx context.Context, api *client.Client, id fleet.CommandID, i *fleet.InvocationEvent) string {
	whole, _ := run.Whole(ctx, api, id, *i, func(string, error) {}) //nolint:errcheck // then the reason must do
	text := strings.TrimSpace(run.Text(whole.Stderr))
	if line := text[strings.LastIndexByte(text, '\n')+1:]; i.Reason != "" && strings.HasPrefix(line, i.Reason[:min(len(i.Reason), 40)]) {
		return line
	}
	return cmp.Or(i.Reason, i.StatusDetails)
}
