package snapshots

// A snapshot is a fixed copy of package repositories. Creating one starts with a "request", which
// describes what to download: the hosts' repositories and installed packages, the patch baselines,
// and the files that the fleet already has. Collect builds the request. Create passes it to a
// "peer", which is a host that can reach the repositories.

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/stores"
	"fleet/node/spec/definition"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/policy"
	"fleet/node/spec/snapshot"
)

// Collected is a request, and how complete it is.
type Collected struct {
	*exportspec.Request
	Hosts    int      // the number of hosts that the request describes
	LeftOut  []string // hosts, with the reason
	Warnings []string
}

// Permission is what Collect needs on each host.
func Permission() (policy.Request, error) {
	command, err := run.BuiltIn(document.DescribePackages, nil, run.Options{})
	if err != nil {
		return policy.Request{}, err
	}
	return command.Permission(), nil
}

// Collect asks hosts for their sources and packages, and adds the fleet's baselines, signers and
// stored files.
func Collect(ctx context.Context, api *client.Client, nodes []fleet.NodeView, now time.Time) (*Collected, error) {
	c := &Collected{Request: exportspec.NewRequest(now)}
	c.Room, c.Fleet = api.FleetName(), api.Fleet()
	if err := c.addDefinitions(ctx, api); err != nil {
		return nil, err
	}
	capable, skipped, err := run.Able(ctx, api, nodes, "snapshots")
	if err != nil {
		return nil, err
	}

	addDescription := func(id fleet.CommandID, i *fleet.InvocationEvent) error {
		text, err := readStdout(ctx, api, id, i)
		if err != nil {
			return err
		}
		d, err := exportspec.ReadDescription(text)
		if err != nil {
			return err
		}
		c.Add(d)
		c.Hosts++
		return nil
	}
	var runErr error
	if len(capable) > 0 {
		options := run.Options{Comment: "describe packages", OnOffline: fleet.AbandonOffline}
		_, c.LeftOut, runErr = run.Each(ctx, api, capable, document.DescribePackages, nil, options, addDescription)
	}

	// c is returned even with an error, so complete it first.
	c.LeftOut = append(c.LeftOut, skipped...)
	slices.Sort(c.LeftOut)
	if runErr != nil {
		return c, runErr
	}
	if c.Hosts == 0 {
		return c, fleet.Errorf(fleet.Conflict, "no host described its packages; %s", strings.Join(c.LeftOut, "; "))
	}
	return c, nil
}

func readStdout(ctx context.Context, api *client.Client, id fleet.CommandID, i *fleet.InvocationEvent) (*bytes.Buffer, error) {
	if !i.Stdout.Truncated {
		return bytes.NewBufferString(run.Text(i.Stdout)), nil
	}
	var b bytes.Buffer
	_, _, err := run.Copy(ctx, api, fleet.GetCommandOutputRequest{CommandId: id, InstanceId: i.InstanceId}, &b)
	return &b, err
}

// addDefinitions adds the fleet's signers, baselines and stored files to the request. It warns
// about the definitions that it omits because this release cannot read them.
func (c *Collected) addDefinitions(ctx context.Context, api *client.Client) error {
	ctx, omissions := operator.WithOmissions(ctx)
	if err := c.addSigners(ctx, api); err != nil {
		return err
	}
	if err := c.addBaselines(ctx, api); err != nil {
		return err
	}
	if err := c.addStoredFiles(ctx, api); err != nil {
		return err
	}

	for _, w := range omissions.Warnings() {
		c.Warnings = append(c.Warnings, w.Message+"; "+w.Remedy)
	}
	return nil
}

func (c *Collected) addSigners(ctx context.Context, api *client.Client) error {
	signers, err := definitions.AllReadable(ctx, api, fleet.BundleSignerType)
	if err != nil {
		return err
	}
	for i := range signers {
		if s, err := snapshot.ParseSigner(signers[i].Bytes()); err == nil {
			c.Signers = append(c.Signers, s.Key)
		}
	}
	return nil
}

func (c *Collected) addBaselines(ctx context.Context, api *client.Client) error {
	baselines, err := definitions.AllReadable(ctx, api, "Baseline")
	if err != nil {
		return err
	}
	for i := range baselines {
		if b, err := definition.ParseBaseline(baselines[i].Bytes()); err == nil {
			// These fields do not affect which patches the baseline approves.
			b.Description = ""
			b.PatchGroups = nil
			c.Baselines = append(c.Baselines, b.JSON())
		}
	}
	return nil
}

// addStoredFiles lists the files of complete snapshots, which need not be downloaded again.
func (c *Collected) addStoredFiles(ctx context.Context, api *client.Client) error {
	all, _, err := WithCopies(ctx, api)
	if err != nil {
		return err
	}

	var complete []*View
	for _, v := range all {
		if len(v.Complete()) == 0 {
			c.Warnings = append(c.Warnings, "no host is known to have a complete copy of snapshot "+v.Name+", so its files are requested again")
			continue
		}
		complete = append(complete, v)
	}

	index := indexStoredFiles(ctx, api, complete)
	c.Have = index.held
	c.Warnings = append(c.Warnings, index.warnings...)
	return nil
}

// Create has a peer download what a request needs, and stores that as the snapshot.
func (s *Storing) Create(ctx context.Context, peer fleet.NodeView, request *exportspec.Request, o exportspec.ExportOptions) error {
	order, err := json.Marshal(exportspec.SnapshotOrder{ExportOptions: o, Request: request.Encode(), KnownOnly: true})
	if err != nil {
		return err
	}

	// The peer gets its instructions as a file. The command below has only that file's digest.
	peers := []fleet.NodeView{peer}
	began := s.Now()
	if err := s.Transfer.Upload(ctx, s.api, peers, "snapshot "+s.Name, [][]byte{order}, nil); err != nil {
		return err
	}

	s.Progress("downloading on " + peer.Name + "; to watch it, run: fleet command attach last")
	var created exportspec.SnapshotCreated
	readResult := func(id fleet.CommandID, i *fleet.InvocationEvent) error {
		text, err := readStdout(ctx, s.api, id, i)
		if err != nil {
			return err
		}
		return json.NewDecoder(text).Decode(&created)
	}
	parameters := map[string][]string{"order": {fleet.Sum(order).String()}}
	err = stores.Run(ctx, s.api, peers, "snapshot "+s.Name, document.CreateSnapshot, parameters, readResult)

	// Keep what the peer has reported, even if the command failed.
	s.Notes = append(s.Notes, created.Notes...)
	s.Incomplete = created.Incomplete
	if err != nil {
		return err
	}

	// The repositories' URLs come from the hosts. The peer downloads nothing if some of them are
	// neither among its own nor approved.
	if len(created.Unfamiliar) > 0 {
		return exportspec.NewUnfamiliarError(created.Unfamiliar)
	}

	if err := s.Describe(created.Manifest, created.Size, began, o.Skip, "host "+peer.Name); err != nil {
		return err
	}
	_, err = s.Finish(ctx, peer.InstanceId)
	return err
}
