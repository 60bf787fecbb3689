package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/filestore"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/snapshot"
)

// Options say how a snapshot is kept. For a new one, zero values are those of the newest snapshot.
type Options struct {
	Stores     []string // node sets; Voters alone selects whichever hosts are voters
	MaxAgeDays int

	stores.Transfer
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

func (s *Storing) mayDefine(ctx context.Context) (err error) {
	s.may, err = stores.Permissions(ctx, s.api)
	return cmp.Or(err, s.may.Check(policy.Request{Operation: definition.Of(fleet.SnapshotType).Operation()}))
}

// MayUpload fails if the caller cannot store files on any host.
func (s *Storing) MayUpload() error { return stores.MayUpload(s.may) }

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
	return s.Transfer.Upload(ctx, s.api, hosts, "snapshot "+s.Name, [][]byte{m.Encode()}, paths)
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
	s.Progress("verifying the copies on " + strings.Join(operator.Map(s.stores, func(v fleet.StoreView) string { return v.Name }), ", "))
	if err := stores.Keep(ctx, s.api, hosts, "snapshot "+s.Name, s.Manifest, more...); err != nil {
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
