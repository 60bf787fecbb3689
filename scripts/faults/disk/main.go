// Command disk mounts in-memory FUSE disks for fault injection. On demand a disk becomes full,
// slow, hung or broken, or loses power at a given write. After a power loss it keeps all
// synced data and a random part of the rest.
//
// It is a separate process because bbolt uses mmap: a page fault served by the same process
// can deadlock the Go scheduler.
//
//	disk [-seed N] DIRECTORY...
//
// It reads one command per line from stdin until EOF, and replies with "ok" or an error. Disks
// are numbered from 0.
//
//	well DISK                  clear all faults and unblock pending calls
//	full DISK                  writes fail with ENOSPC
//	slow DISK 700ms            delay each sync
//	broken DISK                syncs fail with EIO
//	hung DISK                  all calls block
//	cut DISK,... COUNT PID,... cut power to the disks and kill the processes
//	                           after COUNT write steps on the first disk
//	on DISK,...                restore power and remount with the surviving data
package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

func main() {
	seed := flag.Uint64("seed", 1, "random seed that selects which unsynced data survives")
	flag.Parse()
	if err := run(*seed, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "disk:", err)
		os.Exit(1)
	}
}

func run(seed uint64, dirs []string) (err error) {
	r := &room{random: rand.New(rand.NewPCG(seed, 0))}
	defer func() { err = errors.Join(err, r.close()) }()
	for _, dir := range dirs {
		d := &disk{room: r, dir: dir, root: newFile(syscall.S_IFDIR | 0o700)}
		if err := d.mount(); err != nil {
			return err
		}
		r.disks = append(r.disks, d)
	}
	fmt.Println("ok")

	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		answer, err := r.runCommand(strings.Fields(lines.Text()))
		if err != nil {
			answer = err.Error()
		}
		fmt.Println(answer)
	}
	return lines.Err()
}

// room is a set of disks that can lose power together.
type room struct {
	mu     sync.Mutex // guards the fields below and all disks
	random *rand.Rand
	disks  []*disk
	cut    *powerCut // nil if none is scheduled
}

// powerCut is a scheduled loss of power.
type powerCut struct {
	first *disk
	steps int // write steps left on the first disk
	disks []*disk
	pids  []int
}

// disk is one mounted directory. A file system lives as long as its mount; the
// files outlive it.
type disk struct {
	room   *room
	dir    string
	root   *file
	server *fuse.Server

	off    bool // without power
	full   bool
	broken bool
	delay  time.Duration // delay of each sync
	hung   chan struct{} // non-nil while hung; closed on recovery
}

func (d *disk) mount() error {
	forever := time.Hour // safe to cache, since all changes go through the kernel
	server, err := fs.Mount(d.dir, &node{disk: d, file: d.root}, &fs.Options{
		AttrTimeout:     &forever,
		EntryTimeout:    &forever,
		NullPermissions: true,
		MountOptions: fuse.MountOptions{
			DirectMountStrict: true,
			AllowOther:        true,
			FsName:            "sick",
			Name:              "sick",
			DisableXAttrs:     true,
		},
	})
	if err != nil {
		return fmt.Errorf("mount %s: %w", d.dir, err)
	}
	d.server = server
	return nil
}

// unmount ends the file system at once. It needs MNT_FORCE, because a mount namespace that was
// created in the meantime, such as a lab's, has a copy of the mount and would keep it alive.
func (d *disk) unmount() error {
	if err := syscall.Unmount(d.dir, syscall.MNT_FORCE|syscall.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", d.dir, err)
	}
	d.server.Wait()
	return nil
}

func (r *room) close() (err error) {
	for _, d := range r.disks {
		r.mu.Lock()
		d.heal()
		r.mu.Unlock()
		err = errors.Join(err, d.unmount())
	}
	return err
}

func (d *disk) heal() {
	d.full = false
	d.broken = false
	d.delay = 0
	if d.hung != nil {
		close(d.hung)
		d.hung = nil
	}
}

// runCommand executes one input line.
func (r *room) runCommand(words []string) (string, error) {
	if len(words) < 2 {
		return "", errors.New("expected a command and a disk number")
	}
	var disks []*disk
	for _, word := range strings.Split(words[1], ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 0 || n >= len(r.disks) {
			return "", fmt.Errorf("there is no disk %q", word)
		}
		disks = append(disks, r.disks[n])
	}

	if words[0] == "on" {
		return r.powerOn(disks)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	d := disks[0]
	switch words[0] {
	case "well":
		d.heal()
	case "full":
		d.full = true
	case "broken":
		d.broken = true
	case "hung":
		d.hung = make(chan struct{})
	case "slow":
		if len(words) != 3 {
			return "", errors.New("usage: slow DISK DURATION")
		}
		delay, err := time.ParseDuration(words[2])
		if err != nil {
			return "", err
		}
		d.delay = delay
	case "cut":
		cut, err := parsePowerCut(disks, words[2:])
		if err != nil {
			return "", err
		}
		r.cut = cut
	default:
		return "", fmt.Errorf("unknown command %q", words[0])
	}
	return "ok", nil
}

// parsePowerCut parses the arguments COUNT and PIDS of the command cut.
func parsePowerCut(disks []*disk, args []string) (*powerCut, error) {
	if len(args) != 2 {
		return nil, errors.New("usage: cut DISKS COUNT PIDS")
	}
	steps, err := strconv.Atoi(args[0])
	if err != nil || steps < 1 {
		return nil, fmt.Errorf("invalid count %q", args[0])
	}

	cut := &powerCut{first: disks[0], steps: steps, disks: disks}
	for _, word := range strings.Split(args[1], ",") {
		pid, err := strconv.Atoi(word)
		if err != nil || pid < 2 { // 1 is init, and lower numbers would kill many processes
			return nil, fmt.Errorf("invalid PID %q", word)
		}
		cut.pids = append(cut.pids, pid)
	}
	return cut, nil
}

// powerOn remounts disks with the data that survived the power cut.
func (r *room) powerOn(disks []*disk) (string, error) {
	var all []string
	for _, d := range disks {
		if err := d.unmount(); err != nil {
			return "", err
		}

		r.mu.Lock()
		lost := d.loseUnsynced()
		d.off = false
		r.mu.Unlock()

		if err := d.mount(); err != nil {
			return "", err
		}
		all = append(all, lost)
	}
	return "ok " + strings.Join(all, "; "), nil
}

// stepLocked counts one write step, and triggers the scheduled power cut when it is due.
func (r *room) stepLocked(d *disk) {
	if r.cut == nil || r.cut.first != d {
		return
	}
	r.cut.steps--
	if r.cut.steps > 0 {
		return
	}

	for _, pid := range r.cut.pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // kill before replying, so that the process never sees the result
	}
	for _, d := range r.cut.disks {
		d.off = true
	}
	r.cut = nil
}

// wait blocks while the disk is hung.
func (d *disk) wait() {
	d.room.mu.Lock()
	hung := d.hung
	d.room.mu.Unlock()
	if hung != nil {
		<-hung
	}
}

// changeIfSpaceLeft applies a change that needs free space.
func (d *disk) changeIfSpaceLeft(do func() syscall.Errno) syscall.Errno {
	return d.change(func() syscall.Errno {
		if d.full {
			return syscall.ENOSPC
		}
		return do()
	})
}

// change applies a modification, subject to hangs and power cuts.
func (d *disk) change(do func() syscall.Errno) syscall.Errno {
	d.wait()
	d.room.mu.Lock()
	defer d.room.mu.Unlock()
	return d.runBetweenWriteSteps(do)
}

// sync makes a file durable.
func (d *disk) sync(f *file) syscall.Errno {
	d.room.mu.Lock()
	delay := d.delay
	d.room.mu.Unlock()

	time.Sleep(delay)
	d.wait()

	d.room.mu.Lock()
	defer d.room.mu.Unlock()
	if d.broken {
		return syscall.EIO
	}
	return d.runBetweenWriteSteps(func() syscall.Errno {
		f.sync()
		return 0
	})
}

// runBetweenWriteSteps counts one write step before do and one after it, so that the power can fail on either
// side of a change. The caller must hold the room's mutex.
func (d *disk) runBetweenWriteSteps(do func() syscall.Errno) syscall.Errno {
	d.room.stepLocked(d)
	if d.off {
		return syscall.EIO
	}

	errno := do()
	d.room.stepLocked(d)
	if d.off {
		return syscall.EIO
	}
	return errno
}
