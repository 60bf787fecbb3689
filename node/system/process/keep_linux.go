package process

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/wire"
)

// This file lets a child outlive the process that wants it run. A keeper stands
// between the two: this program as a process of its own, in a control group of its
// own. It runs the child as Run does, keeps the first bytes of its outputs in files,
// and writes down how it ended. Who runs a Spec whose directory Kept is there
// already takes the child back that was begun in it.

const (
	keptVersion = 1

	keptLook = 50 * time.Millisecond // how often the files are looked at
	keptRest = 20 * time.Second      // how long a keeper may take to end what it was told to, beyond the child's grace
)

// keptRecord is what is known of a child: by the first word of whoever began it,
// and by the last one of its keeper.
type keptRecord struct {
	Version uint8    `msgpack:"v"`
	Keeper  Identity `msgpack:"k"`
	Over    bool     `msgpack:"o"`
	Exit    Exit     `msgpack:"e"`
	Failed  string   `msgpack:"f"` // why nothing ran
	Lost    string   `msgpack:"l"` // Exit.Output in words
}

// keeperOrder is what a keeper is told, by the same program.
type keeperOrder struct {
	Spec   keptSpec
	Groups []keptGroups
}

type keptSpec struct {
	Args, Env             []string
	Dir, User, Mark       string
	Timeout, Grace, Drain time.Duration
	DrainLimit            time.Duration
	Limits                Limits
	KeptOutput            int64
	StopsItself           bool
}

type keptGroups struct {
	V2          bool
	Base        string
	Controllers []string
}

// kept is the directory of a child that has a keeper.
type kept string

func (k kept) path(name string) string { return filepath.Join(string(k), name) }

func (k kept) record() (r keptRecord, err error) {
	b, err := os.ReadFile(k.path("record"))
	if err == nil {
		err = wire.Unmarshal(b, &r)
	}
	if err == nil && r.Version != keptVersion {
		err = fmt.Errorf("the record of a child has version %d, which this program does not know", r.Version)
	}
	return r, err
}

func (k kept) write(r keptRecord) error {
	r.Version = keptVersion
	tmp := k.path("record.new")
	if err := os.WriteFile(tmp, wire.MustMarshal(&r), 0o600); err != nil {
		return err
	}
	return os.Rename(tmp, k.path("record"))
}

func runKept(ctx context.Context, spec Spec) (Exit, error) {
	if err := ctx.Err(); err != nil {
		return Exit{}, context.Cause(ctx)
	}
	k, over := kept(spec.Kept), make(bell, 1)
	switch err := os.Mkdir(spec.Kept, 0o700); {
	case errors.Is(err, fs.ErrExist): // begun by an earlier process
	case err != nil:
		return Exit{}, fmt.Errorf("start: %w", err)
	default:
		if err := k.begin(spec, over); err != nil {
			return Exit{}, errors.Join(err, rmtree.All(spec.Kept))
		}
	}
	return k.follow(ctx, spec, over)
}

// bell is the output of a keeper, which writes a byte when the child is over.
type bell chan struct{}

func (b bell) Write(p []byte) (int, error) {
	select {
	case b <- struct{}{}:
	default: // it has rung
	}
	return len(p), nil
}

// begin starts the keeper. It gets its order once Spawned has returned. Nobody waits
// for the keeper: it is to outlive this process, and is reaped when it does not.
func (k kept) begin(spec Spec, over bell) error {
	spec, err := spec.checked()
	if err != nil {
		return err
	}
	order := keeperOrder{Spec: keptSpec{
		Args: spec.Args, Env: spec.Env, Dir: spec.Dir, User: spec.User, Mark: spec.Mark,
		Timeout: spec.Timeout, Grace: spec.Grace, Drain: spec.Drain, DrainLimit: spec.DrainLimit, Limits: spec.Limits, KeptOutput: spec.KeptOutput,
		StopsItself: spec.StopsItself,
	}}
	spec.Cgroups = spec.Cgroups.current()
	for _, h := range spec.Cgroups.hierarchies {
		order.Groups = append(order.Groups, keptGroups{h.v2, h.base, h.controllers})
	}
	// The environment may hold secrets, so the order is never written to disk.
	stdin, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	_, err = Start(context.Background(), Spec{
		Args: []string{ownProgram(), KeeperCommand, string(k)},
		Mark: spec.Mark + "/keeper", Cgroups: spec.Cgroups, Stdin: stdin, Stdout: over, awaitsOrder: true,
		Spawned: func(id Identity) error {
			id.Mark = spec.Mark // by which what it starts is found
			if err := k.write(keptRecord{Keeper: id}); err != nil || spec.Spawned == nil {
				return err
			}
			return spec.Spawned(id)
		},
	})
	if err != nil {
		return err
	}
	// A keeper without a complete order runs nothing, and is reported as lost.
	_ = w.SetWriteDeadline(time.Now().Add(keptRest))
	_, _ = w.Write(wire.MustMarshal(&order))
	return nil
}

// ownProgram leads to the program that runs, also when another lies in its place.
func ownProgram() string {
	own := fmt.Sprintf("/proc/%d/exe", os.Getpid())
	path, err := os.Executable()
	if err != nil {
		return own
	}
	there, err := os.Stat(path)
	if runs, err2 := os.Stat(own); err != nil || err2 != nil || !os.SameFile(there, runs) {
		return own
	}
	return path
}

// follow passes on what the child writes until it has ended.
func (k kept) follow(ctx context.Context, spec Spec, over bell) (Exit, error) {
	stdout, stderr := k.reader("stdout", spec.Stdout), k.reader("stderr", spec.Stderr)
	defer stdout.close()
	defer stderr.close()
	done := ctx.Done()
	var patience <-chan time.Time
	look := time.NewTicker(keptLook)
	defer look.Stop()
	for {
		r, err := k.record()
		if err == nil && !r.Over && !alive(r.Keeper) {
			if r, err = k.record(); !r.Over { // its last word may have come in between
				err = ErrLost
			}
		}
		stdout.pass()
		stderr.pass()
		switch {
		case err != nil:
			cancelled := ctx.Err() != nil && !errors.Is(context.Cause(ctx), ErrLeft)
			_, killed := spec.Cgroups.killLeftover(context.WithoutCancel(ctx), r.Keeper, !cancelled)
			return Exit{Code: -1}, errors.Join(ErrLost, killed)
		case r.Failed != "":
			return Exit{}, errors.New(r.Failed)
		case r.Over:
			if r.Lost != "" {
				r.Exit.Output = errors.New(r.Lost)
			}
			return r.Exit, nil
		}
		select {
		case <-look.C:
		case <-over:
		case <-done:
			if errors.Is(context.Cause(ctx), ErrLeft) {
				return Exit{}, ErrLeft
			}
			done = nil
			signalOne(stat{pid: r.Keeper.PID, start: r.Keeper.Start}, syscall.SIGTERM)
			if !spec.StopsItself {
				patience = time.After(spec.Grace + keptRest)
			}
		case <-patience:
			_, killed := spec.Cgroups.KillLeftover(context.WithoutCancel(ctx), r.Keeper)
			return Exit{Code: -1}, errors.Join(ErrLost, killed)
		}
	}
}

// alive reports whether a process is there, and not another that has its number.
func alive(id Identity) bool {
	s, err := readStat(id.PID)
	return err == nil && s.start == id.Start && !s.dead()
}

// tail passes on what is new in a file.
type tail struct {
	path string
	f    *os.File // nil until the keeper has made it
	to   io.Writer
}

func (k kept) reader(name string, to io.Writer) *tail {
	if to == nil {
		to = io.Discard
	}
	return &tail{path: k.path(name), to: to}
}

func (t *tail) pass() {
	if t.f == nil {
		f, err := os.Open(t.path)
		if err != nil {
			return
		}
		t.f = f
	}
	_, _ = io.Copy(t.to, t.f) // what cannot be read is missing in the count
}

func (t *tail) close() {
	if t.f != nil {
		_ = t.f.Close() // only read
	}
}

// Keep is the work of a keeper. It ends the child when ctx ends.
func Keep(ctx context.Context, dir string) error {
	_ = os.WriteFile("/proc/self/comm", []byte("fleet-keeper"), 0) // for people who look at processes
	if dir == anchorArgument {
		anchor(ctx)
		return nil
	}
	if dir == forkerArgument {
		return serveForks()
	}
	k := kept(dir)
	b, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	var order keeperOrder
	if err := wire.Unmarshal(b, &order); err != nil {
		return err
	}
	r, err := k.record()
	if err != nil {
		return err
	}
	c := &Cgroups{files: osFiles{}, users: map[string]int{}}
	for _, g := range order.Groups {
		c.hierarchies = append(c.hierarchies, &hierarchy{v2: g.V2, base: g.Base, controllers: g.Controllers})
	}
	s := order.Spec
	stdout, stderr := k.keep("stdout", s.KeptOutput), k.keep("stderr", s.KeptOutput)
	r.Exit, err = Run(ctx, Spec{
		Args: s.Args, Env: s.Env, Dir: s.Dir, User: s.User, Mark: s.Mark, Timeout: s.Timeout, Grace: s.Grace, Drain: s.Drain,
		DrainLimit: s.DrainLimit, Limits: s.Limits, Cgroups: c, Stdout: stdout, Stderr: stderr, StopsItself: s.StopsItself,
	})
	if err != nil {
		r.Failed = err.Error()
	}
	r.Over, r.Exit.Stdout, r.Exit.Stderr = true, stdout.printed(), stderr.printed()
	if err := errors.Join(stdout.err, stderr.err); err != nil {
		r.Lost = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	for { // a full disk has room again some time
		if err = k.write(r); !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
			_, _ = os.Stdout.WriteString("\n") // nobody may listen
			return err
		}
		<-time.After(time.Second)
	}
}

// keeping counts and hashes an output, and keeps its first bytes in a file.
type keeping struct {
	f     *os.File
	left  int64
	total uint64
	hash  hash.Hash
	err   error // of the file; then no more is kept
}

func (k kept) keep(name string, most int64) *keeping {
	f, err := os.OpenFile(k.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	return &keeping{f: f, left: most, hash: sha256.New(), err: err}
}

func (s *keeping) Write(b []byte) (int, error) {
	_, _ = s.hash.Write(b) // a hash never fails
	s.total += uint64(len(b))
	if n := min(int64(len(b)), s.left); n > 0 && s.err == nil {
		_, s.err = s.f.Write(b[:n])
		s.left -= n
	}
	return len(b), nil
}

func (s *keeping) printed() Printed { return Printed{s.total, fleet.Digest(s.hash.Sum(nil))} }
