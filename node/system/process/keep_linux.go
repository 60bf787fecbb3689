package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/lib/mask"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/wire"
)

// A keeper lets a child outlive the agent. It is a separate fleet process in its own cgroup,
// which runs the child as Run does and saves the start of its output and its exit status to
// files. Running a Spec whose Kept directory already exists reattaches to that child.
//
//  1. The agent starts the keeper, and writes the keeper's identity to the file "record".
//  2. It sends the keeper an order on stdin, which describes the child.
//  3. The keeper runs the child, writes the files "stdout" and "stderr", and completes the record;
//     see keeper_linux.go.
//  4. Meanwhile, the agent or its successor polls those three files; see keepfollow_linux.go.

const (
	keptVersion = 1

	keeperPollInterval = 50 * time.Millisecond // interval for polling the keeper's files
	keeperStopTimeout  = 20 * time.Second      // time for a keeper to stop its child, in addition to Spec.Grace
)

// keptRecord is a child's persisted state. The agent writes it at the start, and the keeper
// completes it when the child exits.
type keptRecord struct {
	Version uint8    `msgpack:"v"`
	Keeper  Identity `msgpack:"k"`
	Over    bool     `msgpack:"o"` // the record is final, and the fields below are set
	Exit    Exit     `msgpack:"e"`
	Failed  string   `msgpack:"f"` // error that prevented the start
	Lost    string   `msgpack:"l"` // text of the Exit.Output error
}

// result returns what Run returned in the keeper. The record must be final.
func (r keptRecord) result() (Exit, error) {
	if r.Failed != "" {
		return Exit{}, errors.New(r.Failed)
	}
	if r.Lost != "" {
		r.Exit.Output = errors.New(r.Lost)
	}
	return r.Exit, nil
}

// keeperOrder is the request sent to a keeper, which runs the same binary as the sender.
type keeperOrder struct {
	Spec    keptSpec
	Groups  []keptHierarchy
	Secrets [][]byte // see keepsecrets_linux.go
}

// keptSpec holds the fields of a Spec that a keeper needs.
type keptSpec struct {
	Args, Env             []string
	Input                 []byte
	Dir, User, Mark       string
	Timeout, Grace, Drain time.Duration
	DrainLimit            time.Duration
	Limits                Limits
	KeptOutput            int64
	StopsItself           bool
	ExactStdout           bool
}

// keptHierarchy describes a cgroup hierarchy in which the keeper creates the child's group.
type keptHierarchy struct {
	V2          bool
	Base        string
	Controllers []string
}

// newKeeperOrder returns the order that makes a keeper run spec.
func newKeeperOrder(spec Spec) keeperOrder {
	order := keeperOrder{Spec: keptSpec{
		Args:        spec.Args,
		Env:         spec.Env,
		Input:       spec.Input,
		Dir:         spec.Dir,
		User:        spec.User,
		Mark:        spec.Mark,
		Timeout:     spec.Timeout,
		Grace:       spec.Grace,
		Drain:       spec.Drain,
		DrainLimit:  spec.DrainLimit,
		Limits:      spec.Limits,
		KeptOutput:  spec.KeptOutput,
		StopsItself: spec.StopsItself,
		ExactStdout: spec.ExactStdout,
	}}
	for _, h := range spec.Cgroups.hierarchies {
		order.Groups = append(order.Groups, keptHierarchy{V2: h.v2, Base: h.base, Controllers: h.controllers})
	}
	return order
}

// kept is the directory of a child that has a keeper.
type kept string

func (k kept) path(name string) string { return filepath.Join(string(k), name) }

func (k kept) record() (r keptRecord, err error) {
	b, err := os.ReadFile(k.path("record"))
	if err != nil {
		return r, err
	}
	if err := wire.Unmarshal(b, &r); err != nil {
		return r, err
	}
	if r.Version != keptVersion {
		return r, fmt.Errorf("the keeper's record has version %d, which this release does not support", r.Version)
	}
	return r, nil
}

func (k kept) write(r keptRecord) error {
	r.Version = keptVersion
	tmp := k.path("record.new")
	if err := os.WriteFile(tmp, wire.MustMarshal(&r), 0o600); err != nil {
		return err
	}
	return os.Rename(tmp, k.path("record"))
}

// runKept is Run for a child with a keeper.
func runKept(ctx context.Context, spec Spec) (Exit, error) {
	if err := ctx.Err(); err != nil {
		return Exit{}, context.Cause(ctx)
	}

	k := kept(spec.Kept)
	spec.Secrets = cmp.Or(spec.Secrets, new(mask.Set))
	err := os.Mkdir(spec.Kept, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return k.reattach(ctx, spec)
	}
	if err != nil {
		return Exit{}, fmt.Errorf("start: %w", err)
	}

	socket, err := k.listenForSecrets()
	if err != nil {
		return Exit{}, errors.Join(fmt.Errorf("start: %w", err), rmtree.All(spec.Kept))
	}
	secrets, unsubscribe := spec.Secrets.Subscribe(k.sendSecrets)
	defer unsubscribe()

	exited := make(exitNotifier, 1)
	if err := k.start(spec, secrets, socket, exited); err != nil {
		return Exit{}, errors.Join(err, rmtree.All(spec.Kept))
	}
	return k.follow(ctx, spec, exited)
}

// reattach follows a child that an earlier agent process started.
func (k kept) reattach(ctx context.Context, spec Spec) (Exit, error) {
	secrets, unsubscribe := spec.Secrets.Subscribe(k.sendSecrets)
	defer unsubscribe()
	if len(secrets) > 0 {
		k.sendSecrets(secrets) // some may be newer than the keeper
	}
	return k.follow(ctx, spec, nil)
}

// exitNotifier is a keeper's stdout. The keeper writes one byte when the child has exited.
type exitNotifier chan struct{}

func (n exitNotifier) Write(p []byte) (int, error) {
	select {
	case n <- struct{}{}:
	default: // already notified
	}
	return len(p), nil
}

// start starts the keeper, and sends its order after Spawned returns. It does not wait,
// because the keeper must be able to outlive this process. A keeper that exits first is
// reaped. start closes socket, on which the keeper receives further secrets.
func (k kept) start(spec Spec, secrets [][]byte, socket *os.File, exited exitNotifier) error {
	defer socket.Close()
	spec, err := spec.validateWithDefaults()
	if err != nil {
		return err
	}

	spec.Cgroups = spec.Cgroups.current() // under systemd, new groups go into a scope unit
	order := newKeeperOrder(spec)
	order.Secrets = secrets

	// Send the keeper its instructions through a pipe instead of a file, because they may contain secrets.
	stdin, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()

	_, err = Start(context.Background(), Spec{
		Args:        []string{ownBinary(), KeeperCommand, string(k)},
		Mark:        spec.Mark + "/keeper",
		Cgroups:     spec.Cgroups,
		Stdin:       stdin,
		Stdout:      exited,
		Files:       []*os.File{socket},
		awaitsOrder: true,
		Spawned:     func(id Identity) error { return k.recordKeeper(id, spec) },
	})
	if err != nil {
		return err
	}

	// Write errors can be ignored: a keeper with incomplete instructions runs nothing, and is
	// reported as lost.
	_ = w.SetWriteDeadline(time.Now().Add(keeperStopTimeout))
	_, _ = w.Write(wire.MustMarshal(&order))
	return nil
}

// recordKeeper writes the initial record, and passes the keeper's identity to spec.Spawned.
func (k kept) recordKeeper(id Identity, spec Spec) error {
	id.Mark = spec.Mark // the child's mark, which identifies its descendants
	if err := k.write(keptRecord{Keeper: id}); err != nil {
		return err
	}
	if spec.Spawned == nil {
		return nil
	}
	return spec.Spawned(id)
}

// ownBinary returns a path to the running binary, even if the file has been replaced.
func ownBinary() string {
	own := fmt.Sprintf("/proc/%d/exe", os.Getpid())
	path, err := os.Executable()
	if err != nil {
		return own
	}
	onDisk, err := os.Stat(path)
	if err != nil {
		return own
	}
	running, err := os.Stat(own)
	if err != nil || !os.SameFile(onDisk, running) {
		return own
	}
	return path
}
