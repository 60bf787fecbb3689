package snapshots

import (
	"cmp"
	"context"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/spec/definition"
	"fleet/node/spec/fileset"
	"fleet/node/spec/policy"
	"fleet/node/spec/snapshot"
)

// Options describe how a snapshot is kept. An unset field keeps the value of an existing snapshot.
// A new snapshot inherits that value from the newest one.
type Options struct {
	Stores     []string // node sets; Voters alone selects whichever hosts are voters
	MaxAgeDays int

	stores.Transfer
}

// Voters is a value of Options.Stores.
const Voters = "voters"

// Storing stores one snapshot, which is a fixed copy of package repositories. Its files go to a
// few hosts, the "stores". Its definition is written to the replicated log last, so that no host
// uses a snapshot whose files are missing.
//
// Begin returns a Storing. An import then calls these methods, in this order:
//
//  1. Describe sets the snapshot's contents.
//  2. Held loads the lists of files that the fleet already has.
//  3. CheckSpace uses those lists to check that the other files fit.
//  4. Upload sends those other files.
//  5. Finish verifies the copies and commits the definition.
type Storing struct {
	// Both of these have Stores and MaxAgeDays.
	Options // what the user asked for
	View    // the snapshot as it will be written

	Notes []string // warnings for the user

	Incomplete bool // Create has found bad repositories, packages or keys, which Notes name

	Earlier []*View // all snapshots, newest first

	api       *client.Client
	may       *policy.Permissions         // the caller's permissions
	existing  *View                       // the stored snapshot with this name, or nil
	available []fleet.StoreView           // the snapshot's store hosts that respond
	manifests map[*View]*fileset.Manifest // the list of files of each earlier snapshot; set by Held
}

// Begin checks that the caller may store a snapshot, and that enough store hosts answer.
func Begin(ctx context.Context, api *client.Client, name string, o Options) (*Storing, error) {
	s := &Storing{Options: o, api: api}
	named, lookupErr := s.namedStores(ctx)
	if err := snapshot.CheckName(name); err != nil { // an invalid name takes precedence over lookupErr
		return nil, err
	}
	if lookupErr != nil {
		return nil, lookupErr
	}

	all, states, err := WithCopies(ctx, api, named...)
	if err != nil {
		return nil, err
	}

	if err := s.initView(name, all); err != nil {
		return nil, err
	}
	s.Name = name
	s.Earlier = all
	s.View.MaxAgeDays = cmp.Or(o.MaxAgeDays, s.View.MaxAgeDays, snapshot.DefaultMaxAgeDays)
	if len(o.Stores) > 0 {
		s.View.Stores = named
	}

	// s is returned even if one of these fails. A missing permission is reported first.
	permissionErr := s.loadPermissions(ctx)
	storesErr := s.chooseStores(states)
	if permissionErr != nil {
		return s, permissionErr
	}
	return s, storesErr
}

// initView sets s.existing, and fills s.View from that snapshot or with the defaults for a new one.
// all has the stored snapshots, newest first.
func (s *Storing) initView(name string, all []*View) error {
	s.existing, _ = Find(all, name) //nolint:errcheck // nil for a new snapshot
	if s.existing != nil {
		if s.existing.Name != name { // Find also matches labels
			return fleet.Errorf(fleet.Invalid, "%s is a label of snapshot %s", name, s.existing.Name).
				WithHint("use the name of a snapshot")
		}
		s.View = *s.existing
		return nil
	}

	if len(all) >= snapshot.Max {
		return fleet.Errorf(fleet.TooLarge, "a fleet can have %d snapshots", snapshot.Max).
			WithHint("remove old ones: fleet snapshot rm NAME")
	}
	s.View.Labels = []string{}
	if len(all) > 0 {
		newest := all[0]
		s.View.Stores = newest.Stores
		s.View.MaxAgeDays = newest.MaxAgeDays
	}
	return nil
}

// loadPermissions sets s.may, and fails unless the caller may define snapshots.
func (s *Storing) loadPermissions(ctx context.Context) (err error) {
	s.may, err = stores.Permissions(ctx, s.api)
	if err != nil {
		return err
	}
	return s.may.Check(policy.Request{Operation: definition.Of(fleet.SnapshotType).Operation()})
}

// MayUpload fails if the caller cannot store files on any host.
func (s *Storing) MayUpload() error { return stores.MayUpload(s.may) }

// Exists reports whether a snapshot has the name already.
func (s *Storing) Exists() bool { return s.existing != nil }

// Describe sets what a new snapshot consists of, and fails if its name is taken.
func (s *Storing) Describe(manifest string, size int64, created time.Time, skip []string, origin string) error {
	s.Manifest = manifest
	s.Size = size
	s.Created = created.UTC().Format(time.RFC3339)
	s.Skip = skip
	s.Origin = origin

	if s.existing != nil && !s.existing.SameFiles(&s.Snapshot) {
		return fleet.Errorf(fleet.Conflict, "snapshot %s exists with other files, and they cannot change", s.Name).
			WithHint("choose another name; for a bundle, add --name NAME")
	}

	// Parsing validates the fields.
	_, err := snapshot.Parse(snapshot.Encode(&s.Snapshot))
	return err
}

// Upload sends a manifest, and files that are named by their digest, to the stores.
func (s *Storing) Upload(ctx context.Context, m *fileset.Manifest, paths []string) error {
	hosts, err := s.storeHosts(ctx)
	if err != nil {
		return err
	}
	return s.Transfer.Upload(ctx, s.api, hosts, "snapshot "+s.Name, [][]byte{m.Encode()}, paths)
}

// Finish has each store verify its copy, and get what it lacks from the other stores or from more
// hosts. It then writes the definition, and reports whether that has changed.
func (s *Storing) Finish(ctx context.Context, more ...fleet.NodeID) (changed bool, _ error) {
	// Snapshots share files, so the stores of earlier ones are sources too.
	for _, v := range s.Earlier {
		more = append(more, operator.Map(v.Copies, func(c Copy) fleet.NodeID { return c.InstanceId })...)
	}
	hosts, err := s.storeHosts(ctx)
	if err != nil {
		return false, err
	}

	names := operator.Map(s.available, func(v fleet.StoreView) string { return v.Name })
	s.Progress("verifying the copies on " + strings.Join(names, ", "))
	if err := stores.Keep(ctx, s.api, hosts, "snapshot "+s.Name, s.Manifest, more...); err != nil {
		return false, err
	}
	s.Copies = operator.Map(s.available, func(v fleet.StoreView) Copy { return Copy{InstanceId: v.InstanceId, Name: v.Name} })
	return s.define(ctx)
}

// define writes the snapshot's definition to the replicated log.
func (s *Storing) define(ctx context.Context) (changed bool, _ error) {
	content := snapshot.Encode(&s.Snapshot)
	if err := definitions.Check(fleet.SnapshotType, s.Name, content, nil); err != nil {
		return false, err
	}
	version := definitions.NewVersion(s.Name, content, nil)
	done, err := definitions.Put(ctx, s.api, fleet.SnapshotType, []client.Change{version}, nil)
	if err != nil {
		return false, err
	}
	return !done[0].Unchanged, nil
}

// Set changes the stores or the age limit of a snapshot. New stores get their copy first.
func Set(ctx context.Context, api *client.Client, name string, o Options) (s *Storing, changed bool, err error) {
	all, err := List(ctx, api)
	if err != nil {
		return nil, false, err
	}
	v, err := Find(all, name)
	if err != nil {
		return nil, false, err
	}
	s, err = Begin(ctx, api, v.Name, o)
	if err != nil {
		return s, false, err
	}

	if len(o.Stores) == 0 {
		changed, err = s.define(ctx)
	} else {
		changed, err = s.Finish(ctx)
	}
	return s, changed, err
}
