package year

// What people do in the year simulation. They use the operator library, as the CLI does.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/freezes"
	"fleet/node/operator/params"
	"fleet/node/operator/rootkeys"
	"fleet/node/operator/run"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/stores"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/operator/windows"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

const (
	anyHost   = "n1|n2|n3|n4|n5|n6"
	anyPerson = "tester|alice|bob"
	anyZone   = "a|b|all"
	anyWork   = "w1|w1|w2|s1|s1|s2"

	associationInterval = 6 * time.Hour
)

// operations has the actions of people. A choice that is listed twice is drawn twice as often.
var operations = []action{
	{name: "run", weight: 8, arguments: anyPerson + " " + anyZone + " ok|ok|fail|slow|reboot", do: (*year).run},
	{name: "cancel", weight: 1, do: (*year).cancelLast},
	{name: "window", weight: 5, arguments: "w1|w2 " + anyPerson + " " + anyZone + " ok|fail|slow|reboot|patch", do: (*year).window},
	{name: "start", weight: 2, arguments: "w1|w2", do: (*year).startWindow},
	{name: "associate", weight: 5, arguments: "s1|s2 " + anyPerson + " " + anyZone + " ok|ok|fail|slow|reboot", do: (*year).associate},
	{name: "apply", weight: 6, arguments: anyEdits + " alone|rival|rival|killed|killed|election", do: (*year).applyCommit},
	{name: "once", weight: 1, do: (*year).once},
	{name: "drift", weight: 2, arguments: anyHost + " s1|s2", do: (*year).drift},
	{name: "pause", weight: 3, arguments: anyWork, do: func(y *year, args []string) error { return y.setPaused(args[0], "yes") }},
	{name: "resume", weight: 2, arguments: anyWork, do: func(y *year, args []string) error { return y.setPaused(args[0], "") }},
	{name: "remove", weight: 1, arguments: anyWork, do: (*year).removeWork},
	{name: "freeze", weight: 1, do: (*year).freeze},
	{name: "thaw", weight: 2, do: (*year).thaw},
	{name: "runbook", weight: 2, arguments: anyPerson + " " + anyZone, do: (*year).runbook},
	{name: "answer", weight: 3, arguments: "approve|approve|deny", do: (*year).answer},
	{name: "publish", weight: 3, do: (*year).publish},
	{name: "snapshot", weight: 1, do: (*year).snapshot},
	{name: "patch", weight: 3, arguments: anyPerson + " " + anyZone + " mirror|mirror|prod", do: (*year).install},
	{name: "scan", weight: 2, do: (*year).scan},
	{name: "label", weight: 3, arguments: anyHost + " a|b", do: (*year).label},
	{name: "grant", weight: 3, arguments: "alice|bob " + anyZone, do: (*year).grant},
	{name: "fire", weight: 1, arguments: "alice|bob", do: (*year).fire},
	{name: "hire", weight: 2, arguments: "alice|bob", do: (*year).hire},
	{name: "parameter", weight: 2, do: func(y *year, _ []string) error { return y.parameter("/plain", definition.TypeString) }},
	{name: "secret", weight: 2, do: func(y *year, _ []string) error { return y.parameter("/secret", definition.TypeSecureString) }},
	{name: "rotate", weight: 3, arguments: "secret|gossip|issuers|root|certificates", do: (*year).rotate},
	{name: "replace", weight: 2, arguments: anyHost + " " + anyHost, do: (*year).replace},
	{name: "upgrade", weight: 3, arguments: anyHost, do: (*year).upgrade},
	{name: "backup", weight: 2, do: (*year).takeBackup},
}

// change makes a change as a person, and records it in the model.
func (y *year) change(who, key, value string, do func(context.Context, *client.Client) error) error {
	return y.as(who, func(ctx context.Context, c *client.Client) error {
		return y.model.write(key, value, func() error { return do(ctx, c) })
	})
}

// newToken returns a word that no other job, value or file has.
func (y *year) newToken() string {
	y.serial++
	return fmt.Sprint("j", y.serial)
}

// newJob takes the person, the zone and the mode as its arguments.
func (y *year) newJob(kind jobKind, name string, args ...string) *job {
	j := &job{token: y.newToken(), kind: kind, name: name, who: args[0], zone: args[1], mode: args[2], sent: y.Now()}
	y.world.Lock()
	defer y.world.Unlock()
	y.jobs[j.token] = j
	return j
}

// lastJob returns the newest job that matches, or nil.
func (y *year) lastJob(match func(*job) bool) *job {
	for i := y.serial; i > 0; i-- {
		if j := y.jobs[fmt.Sprint("j", i)]; j != nil && match(j) {
			return j
		}
	}
	return nil
}

func (j *job) targets() []fleet.WindowTarget {
	if j.zone == "all" {
		return []fleet.WindowTarget{{All: true}}
	}
	return []fleet.WindowTarget{{Labels: []fleet.LabelFilter{{Key: "zone", Values: []string{j.zone}}}}}
}

// sendCommand sends a command to the hosts of a job, and records its ID in the job.
func (y *year) sendCommand(j *job, cmd *run.Command) error {
	return y.as(j.who, func(ctx context.Context, c *client.Client) error {
		if _, err := cmd.BindDocument(ctx, c); err != nil {
			return err
		}
		hosts, err := targets.Resolve(ctx, c, targets.Selector{All: j.zone == "all", Labels: j.targets()[0].Labels, For: cmd.Permission()})
		if err != nil {
			return err
		}
		if _, err := cmd.Bind(ctx, c, hosts); err != nil {
			return err
		}

		sent, err := cmd.Send(ctx, c)
		y.world.Lock()
		defer y.world.Unlock()
		j.command = fleet.CommandID(sent.CommandId)
		return err
	})
}

func (y *year) run(args []string) error {
	j := y.newJob(commandJob, "", args...)
	return y.sendCommand(j, run.Document("AWS-RunShellScript", map[string][]string{"commands": {j.token}}, run.Options{}))
}

func (y *year) cancelLast([]string) error {
	j := y.lastJob(func(j *job) bool { return j.command != "" })
	if j == nil {
		return errSkipped
	}
	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		return c.Call(ctx, "CancelCommand", ssm.CancelCommandRequest{CommandId: string(j.command)}, nil)
	})
}

func (y *year) install(args []string) error {
	j := y.newJob(patchJob, "", args...)
	parameters := map[string][]string{"Operation": {patchspec.Install}, "Before": {j.token}}
	if j.mode != "mirror" {
		parameters["Snapshot"] = []string{j.mode}
	}
	options := run.Options{MaxErrors: fleet.Unlimited, DeliverWithin: run.PatchDelivery}
	return y.sendCommand(j, run.Document(patchspec.Document, parameters, options))
}

func (y *year) scan([]string) error {
	parameters := map[string][]string{"Operation": {patchspec.Scan}}
	return y.sendCommand(&job{who: admin, zone: "all"}, run.Document(patchspec.Document, parameters, run.Options{}))
}

// publish puts a new patch on the mirror.
func (y *year) publish([]string) error {
	y.world.Lock()
	defer y.world.Unlock()
	y.mirror++
	return nil
}

// snapshot stores what the mirror has now, and moves the label prod to it.
func (y *year) snapshot([]string) error {
	name := fmt.Sprint("level", y.mirror)
	content := []byte(name)
	path := filepath.Join(y.Dir, fleet.Sum(content).String())
	kernel := fileset.File{SHA256: filepath.Base(path), Size: int64(len(content))}
	manifest := fileset.NewManifest([]fileset.Entry{{Name: "kernel", File: kernel}})

	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		transfer := stores.Transfer{Dial: y.OperatorHost.DialContext, Now: y.Now, Progress: func(string) {}}
		s, err := snapshots.Begin(ctx, c, name, snapshots.Options{MaxAgeDays: 999, Transfer: transfer})
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
		if err := s.Describe(fleet.Sum(manifest.Encode()).String(), manifest.Size(), y.Midnight, nil, "a test"); err != nil {
			return err
		}
		if err := s.Upload(ctx, manifest, []string{path}); err != nil {
			return err
		}
		if _, err := s.Finish(ctx); err != nil {
			return err
		}

		return y.model.write("snapshot", name, func() error {
			_, _, err := snapshots.Label(ctx, c, name, []string{"prod"}, false, y.Now())
			return err
		})
	})
}

// window defines a nightly window. It takes the name, the person, the zone and the mode.
func (y *year) window(args []string) error {
	j := y.newJob(windowJob, args[0], args[1:]...)
	task := fleet.WindowTask{Name: "task", Document: "AWS-RunShellScript", Parameters: map[string][]string{"commands": {j.token}}}
	if j.mode == "patch" {
		parameters := map[string][]string{"Before": {j.token}}
		task = fleet.WindowTask{Name: "task", Patch: fleet.PatchInstall, Parameters: parameters, MaxConcurrency: "3"}
	}
	w := &fleet.Window{
		Description: j.token,
		Schedule:    sim.Nightly,
		Duration:    "1h",
		Cutoff:      "30m",
		Targets:     j.targets(),
		Tasks:       []fleet.WindowTask{task},
	}

	return y.change(j.who, "definition/"+j.name, j.token, func(ctx context.Context, c *client.Client) error {
		_, err := windows.Resolve(ctx, c, w)
		if err == nil {
			_, err = windows.Put(ctx, c, j.name, w, "", y.Now())
		}
		return err
	})
}

// startWindow counts the start first, because it can take effect even if the request fails.
func (y *year) startWindow(args []string) error {
	y.world.Lock()
	y.starts[args[0]+nightOf(y.Now()).String()]++
	y.world.Unlock()

	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		_, err := windows.Start(ctx, c, args[0], false)
		return err
	})
}

func (y *year) putAssociation(j *job, schedule string) error {
	a := &fleet.Association{
		Description:    j.token,
		Document:       "AWS-RunShellScript",
		Parameters:     map[string][]string{"commands": {j.token}},
		Schedule:       schedule,
		Targets:        j.targets(),
		MaxConcurrency: "3",
	}

	return y.change(j.who, "definition/"+j.name, j.token, func(ctx context.Context, c *client.Client) error {
		_, err := associations.Resolve(ctx, c, definitions.Store(ctx, c), a, y.Now())
		if err == nil {
			_, err = associations.Put(ctx, c, j.name, a, "", false)
		}
		return err
	})
}

// associate defines an association that repeats. It takes the name, the person, the zone and the mode.
func (y *year) associate(args []string) error {
	return y.putAssociation(y.newJob(associationJob, args[0], args[1:]...), fmt.Sprintf("rate(%d hours)", associationInterval/time.Hour))
}

func (y *year) once([]string) error {
	return y.putAssociation(y.newJob(onceJob, fmt.Sprint("once", y.serial), admin, "all", "ok"), fleet.ScheduleOnce)
}

// drift edits by hand the file that an association keeps on a host.
func (y *year) drift(args []string) error {
	m := y.machine(args[0])
	y.world.Lock()
	defer y.world.Unlock()
	m.files[args[1]], m.drifted[args[1]] = "edited", y.Now()
	return nil
}

func typeOfWork(name string) string {
	if name[0] == 'w' {
		return fleet.WindowType
	}
	return fleet.AssociationType
}

func (y *year) setPaused(name, paused string) error {
	if y.model.may("definition/"+name, "", y.Now()) {
		return errSkipped
	}
	return y.change(admin, "paused/"+name, paused, func(ctx context.Context, c *client.Client) error {
		return definitions.SetPaused(ctx, c, typeOfWork(name), name, paused != "")
	})
}

func (y *year) removeDefinition(key, typ, name string) error {
	return y.change(admin, key, "", func(ctx context.Context, c *client.Client) error {
		_, err := definitions.Remove(ctx, c, typ, []string{name})
		return err
	})
}

// removeWork removes a window or association, and with it its pause.
func (y *year) removeWork(args []string) error {
	name := args[0]
	return y.model.write("paused/"+name, "", func() error { return y.removeDefinition("definition/"+name, typeOfWork(name), name) })
}

// freeze starts a freeze that lasts longer than any simulation.
func (y *year) freeze([]string) error {
	period := fleet.FreezePeriod{From: y.Midnight, Until: y.Midnight.AddDate(9, 0, 0)}
	return y.change(admin, "freeze", "yes", func(ctx context.Context, c *client.Client) error {
		_, err := freezes.Put(ctx, c, "all", &fleet.Freeze{Periods: []fleet.FreezePeriod{period}}, y.Now())
		return err
	})
}

func (y *year) thaw([]string) error { return y.removeDefinition("freeze", fleet.FreezeType, "all") }

// runbook starts a run that needs approval before its job.
func (y *year) runbook(args []string) error {
	const askStep = "{name: ask, action: 'aws:approve', inputs: {Approvers: [" + approver + "]}}"
	const jobStep = "{name: job, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunShellScript, " +
		"Targets: [{Key: 'tag:zone', Values: [%s]}], Parameters: {commands: [%s]}}}"
	j := y.newJob(runbookJob, "", args[0], args[1], "ok")
	zones := strings.Replace(j.zone, "all", "a, b", 1)
	book := sim.Runbook("book-"+j.token, askStep, fmt.Sprintf(jobStep, zones, j.token))

	return y.as(j.who, func(ctx context.Context, c *client.Client) error {
		if _, err := runbooks.Put(ctx, c, runbooks.Draft{Name: book.Name, Content: book.Content}); err != nil {
			return err
		}

		id, err := runbooks.Start(ctx, c, runbooks.Request{Runbook: book.Name})
		y.world.Lock()
		defer y.world.Unlock()
		j.execution = id
		return err
	})
}

// answer approves or denies the first run that is waiting.
func (y *year) answer(args []string) error {
	return y.as(approver, func(ctx context.Context, c *client.Client) error {
		pending, err := approvals.Pending(ctx, c)
		if len(pending) == 0 {
			return cmp.Or(err, errSkipped)
		}
		r, err := approvals.Get(ctx, c, pending[0].ExecutionId)
		if err != nil || r.Digest == "" {
			return cmp.Or(err, errSkipped)
		}

		if args[0] == "deny" {
			return approvals.Deny(ctx, c, r.Execution.ExecutionId, r.Execution.Approval.Step, "no")
		}

		// The job can start before Approve returns.
		y.world.Lock()
		y.jobs[strings.TrimPrefix(r.Execution.Name, "book-")].approvals++
		y.world.Unlock()
		return approvals.Approve(ctx, c, r.Execution.ExecutionId, r.Execution.Approval.Step, r.Digest, "")
	})
}

func (y *year) tag(host, key, value string) error {
	return y.change(admin, key+"/"+host, value, func(ctx context.Context, c *client.Client) error {
		return c.Call(ctx, "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: ssm.ResourceManagedInstance, ResourceId: string(y.ID(host)), Tags: []ssm.Tag{{Key: key, Value: value}},
		}, nil)
	})
}

func (y *year) label(args []string) error { return y.tag(args[0], "zone", args[1]) }

// grant changes the hosts of a person's role, which has the person's name.
func (y *year) grant(args []string) error {
	role := &fleet.AccessRole{Description: args[1], Rules: []fleet.AccessRule{
		{Operations: []string{"SendCommand"}},
		{Operations: []string{"DefineWindow", "DefineAssociation", "DefineRunbook"}},
	}}
	if args[1] != "all" {
		role.Rules[0].Labels = map[string]string{"zone": args[1]}
	}
	return y.change(admin, "role/"+args[0], args[1], func(ctx context.Context, c *client.Client) error {
		_, err := access.PutRole(ctx, c, args[0], role)
		return err
	})
}

// hire creates an operator with a new key.
func (y *year) hire(args []string) error {
	who := args[0]
	if !y.model.may("person/"+who, "", y.Now()) {
		return errSkipped
	}

	key, err := identity.GenerateKey()
	testcheck.NoError(y.T, err)
	y.keys[who] = slices.Insert(y.keys[who], 0, key)

	public := key.Public()
	return y.change(admin, "person/"+who, "yes", func(ctx context.Context, c *client.Client) error {
		return c.Call(ctx, "PutOperator", fleet.PutOperatorRequest{Name: who, PublicKey: public[:], Roles: []string{who}}, nil)
	})
}

func (y *year) fire(args []string) error {
	return y.change(admin, "person/"+args[0], "", func(ctx context.Context, c *client.Client) error {
		return c.Call(ctx, "DeleteOperator", fleet.DeleteOperatorRequest{Name: args[0]}, nil)
	})
}

func (y *year) parameter(name, typ string) error {
	value := y.newToken()
	return y.change(admin, "parameter"+name, value, func(ctx context.Context, c *client.Client) error {
		version := definitions.NewVersion(name, []byte(value), map[string]string{definition.ParameterType: typ})
		_, err := params.Put(ctx, c, []client.Change{version}, params.PutOptions{})
		return err
	})
}

// withRootKey loads what a change of the voters needs.
func (y *year) withRootKey(do func(context.Context, *voters.Change) error) error {
	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		change := &voters.Change{API: c, Now: y.Now, Note: func(string) {}, Warn: func([]fleet.Warning) {}}
		change.File, change.Root = y.RootKey()
		if err := change.Load(ctx); err != nil {
			return err
		}
		return do(ctx, change)
	})
}

func (y *year) rotate(args []string) error {
	if args[0] == "root" {
		return y.rotateRoot()
	}
	return y.withRootKey(func(ctx context.Context, r *voters.Change) (err error) {
		switch args[0] {
		case "secret":
			_, err = params.RotateSecretKey(ctx, r.API)
		case "gossip":
			_, _, err = voters.RotateGossipKey(ctx, r.API)
		case "issuers":
			_, err = r.RotateIssuers(ctx, func() error { return nil })
		case "certificates":
			_, err = r.Renew(ctx, nil)
		}
		return err
	})
}

// nextRootKey is a file that exists while a rotation of the root key is unfinished.
func (y *year) nextRootKey() string { return filepath.Join(y.Dir, "next.key") }

// rotateRoot also finishes a rotation that was interrupted.
func (y *year) rotateRoot() error {
	return y.as(admin, func(ctx context.Context, c *client.Client) error {
		change := &rootkeys.Change{
			API: c, Now: y.Now, Path: y.nextRootKey(), Warn: func([]fleet.Warning) {},
			Passphrase: func(bool) ([]byte, error) { return nil, nil }, Confirm: func(*rootkeys.Impact) error { return nil },
		}

		file, root := y.RootKey()
		if _, err := change.Rotate(ctx, file, root); err != nil {
			if strings.Contains(err.Error(), "requires feature level") { // the new key will never be used
				return errors.Join(err, os.RemoveAll(change.Path))
			}
			return err
		}
		return os.Rename(change.Path, file.Path)
	})
}

// replace replaces a voter with a host that is not one.
func (y *year) replace(args []string) error {
	old, by := "voter/"+args[0], "voter/"+args[1]
	if !y.model.holds(certainly, old, y.Now(), is("yes")) || !y.model.holds(certainly, by, y.Now(), is("")) {
		return errSkipped
	}

	return y.withRootKey(func(ctx context.Context, r *voters.Change) error {
		plan, err := r.PlanReplace(ctx, args[0], args[1], false)
		if err != nil {
			return err
		}
		return y.model.write(old, "", func() error {
			return y.model.write(by, "yes", func() error {
				_, err := r.Commit(ctx, plan, false)
				return err
			})
		})
	})
}

// upgrade restarts an agent at the newest feature level.
func (y *year) upgrade(args []string) error {
	if y.Nodes[args[0]] == nil {
		return errSkipped
	}
	delete(y.Levels, args[0])
	y.stopAgent(args[0], 0)
	y.pass(2 * time.Second)
	return y.machine(args[0]).startErr
}
