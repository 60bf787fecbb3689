package process

// This file runs in a keeper: a separate fleet process that supervises one child, so that the child
// can outlive the agent. The keeper reads its order, which describes the child, from stdin. It saves
// the output and a record of the exit in a directory (type kept), which the agent polls. The agent's
// side is in keep_linux.go.

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
)

// Keep is the main function of KeeperCommand. It runs the keeper for the state directory dir,
// unless dir names one of the other two helper processes: a scope's anchor or the forker.
func Keep(ctx context.Context, dir string) error {
	_ = os.WriteFile("/proc/self/comm", []byte("fleet-keeper"), 0) // name shown by ps
	if dir == anchorArgument {
		runScopeAnchor(ctx)
		return nil
	}
	if dir == forkerArgument {
		return serveForks()
	}
	return kept(dir).runKeeper(ctx)
}

// runKeeper reads an order from stdin, runs the child and records how it exited. It stops the
// child when ctx is done.
func (k kept) runKeeper(ctx context.Context) error {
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

	secrets := new(mask.Set)
	secrets.Add(order.Secrets...)
	if err := receiveSecrets(secrets); err != nil {
		return err
	}

	s := order.Spec
	stdoutSecrets := secrets
	if s.ExactStdout {
		stdoutSecrets = new(mask.Set)
	}
	stdout := k.createOutput("stdout", s.KeptOutput, stdoutSecrets)
	stderr := k.createOutput("stderr", s.KeptOutput, secrets)
	r.Exit, err = Run(ctx, Spec{
		Args:        s.Args,
		Env:         s.Env,
		Input:       s.Input,
		Dir:         s.Dir,
		User:        s.User,
		Mark:        s.Mark,
		Timeout:     s.Timeout,
		Grace:       s.Grace,
		Drain:       s.Drain,
		DrainLimit:  s.DrainLimit,
		Limits:      s.Limits,
		Cgroups:     c,
		Stdout:      stdout.masker,
		Stderr:      stderr.masker,
		StopsItself: s.StopsItself,
	})
	if err != nil {
		r.Failed = err.Error()
	}

	r.Over = true
	r.Exit.Stdout = stdout.finish()
	r.Exit.Stderr = stderr.finish()
	if err := errors.Join(stdout.err, stderr.err); err != nil {
		r.Lost = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return k.finish(r)
}

// finish writes the final record and notifies the agent. It retries while the disk is full.
func (k kept) finish(r keptRecord) error {
	for {
		err := k.write(r)
		diskFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
		if !diskFull {
			_, _ = os.Stdout.WriteString("\n") // the agent may have exited
			return err
		}
		sleep.Uninterruptibly(time.Second)
	}
}

// outputFile counts and hashes an output stream, and saves its first bytes to a file.
type outputFile struct {
	masker *mask.Writer // what the child writes to; it calls Write

	f     *os.File
	left  int64 // how many more bytes the file may hold
	total uint64
	hash  hash.Hash
	tail  Buffer // the end of the output that did not fit in the file
	err   error  // first file error; nothing is saved after it
}

func (k kept) createOutput(name string, limit int64, secrets *mask.Set) *outputFile {
	f, err := os.OpenFile(k.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	out := &outputFile{f: f, left: limit, hash: sha256.New(), tail: Buffer{Limit: MaxTail, Tail: true}, err: err}
	out.masker = secrets.NewWriter(out)
	return out
}

func (f *outputFile) Write(b []byte) (int, error) {
	_, _ = f.hash.Write(b) // a hash never fails
	f.total += uint64(len(b))

	// The first n bytes fit in the file. Of the rest, only the end is kept.
	n := min(int64(len(b)), f.left)
	f.left -= n
	if n > 0 && f.err == nil {
		_, f.err = f.f.Write(b[:n])
	}
	_, _ = f.tail.Write(b[n:]) // it never fails
	return len(b), nil
}

// finish ends the stream, and describes it.
func (f *outputFile) finish() Printed {
	_ = f.masker.Flush() // Write never fails
	return Printed{Total: f.total, Digest: fleet.Digest(f.hash.Sum(nil)), Tail: f.tail.String(), Masked: f.masker.Masked()}
}
