package main

import (
	"context"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// What a disk reports about itself.
const (
	blockSize  = 4096 // bytes
	maxNameLen = 255
	capacity   = 1 << 20 // in blocks, and in files
)

// node is the FUSE inode of a file.
type node struct {
	fs.Inode
	disk *disk
	file *file
}

var (
	_ fs.NodeLookuper  = (*node)(nil)
	_ fs.NodeReaddirer = (*node)(nil)
	_ fs.NodeGetattrer = (*node)(nil)
	_ fs.NodeSetattrer = (*node)(nil)
	_ fs.NodeCreater   = (*node)(nil)
	_ fs.NodeMkdirer   = (*node)(nil)
	_ fs.NodeMknoder   = (*node)(nil)
	_ fs.NodeLinker    = (*node)(nil)
	_ fs.NodeUnlinker  = (*node)(nil)
	_ fs.NodeRmdirer   = (*node)(nil)
	_ fs.NodeRenamer   = (*node)(nil)
	_ fs.NodeOpener    = (*node)(nil)
	_ fs.NodeReader    = (*node)(nil)
	_ fs.NodeWriter    = (*node)(nil)
	_ fs.NodeFsyncer   = (*node)(nil)
	_ fs.NodeStatfser  = (*node)(nil)
)

func (f *file) fill(out *fuse.Attr) {
	out.Ino = f.ino
	out.Mode = f.mode
	out.Nlink = 1
	out.Size = uint64(len(f.data))
	out.Blocks = (out.Size + sector - 1) / sector
	out.Blksize = blockSize
	out.SetTimes(&f.changed, &f.changed, &f.changed)
}

// inode returns the FUSE inode for a child of this directory.
func (n *node) inode(ctx context.Context, f *file, out *fuse.EntryOut) *fs.Inode {
	f.fill(&out.Attr)
	return n.NewInode(ctx, &node{disk: n.disk, file: f}, fs.StableAttr{Mode: f.mode & syscall.S_IFMT, Ino: f.ino})
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	n.disk.wait()
	n.disk.room.mu.Lock()
	defer n.disk.room.mu.Unlock()

	f := n.file.names[name]
	if f == nil {
		return nil, syscall.ENOENT
	}
	return n.inode(ctx, f, out), 0
}

func (n *node) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	n.disk.wait()
	n.disk.room.mu.Lock()
	defer n.disk.room.mu.Unlock()

	var list []fuse.DirEntry
	for _, name := range slices.Sorted(maps.Keys(n.file.names)) {
		f := n.file.names[name]
		list = append(list, fuse.DirEntry{Name: name, Mode: f.mode, Ino: f.ino})
	}
	return fs.NewListDirStream(list), 0
}

func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.disk.wait()
	n.disk.room.mu.Lock()
	defer n.disk.room.mu.Unlock()
	n.file.fill(&out.Attr)
	return 0
}

func (n *node) Setattr(_ context.Context, _ fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	return n.disk.change(func() syscall.Errno {
		if mode, ok := in.GetMode(); ok {
			n.file.mode = n.file.mode&syscall.S_IFMT | mode&0o7777
		}
		if size, ok := in.GetSize(); ok {
			n.file.truncate(int(size))
		}
		if changed, ok := in.GetMTime(); ok {
			n.file.changed = changed
		}
		n.file.fill(&out.Attr)
		return 0
	})
}

// add links a file into this directory.
func (n *node) add(ctx context.Context, name string, f *file, out *fuse.EntryOut) (made *fs.Inode, errno syscall.Errno) {
	errno = n.disk.changeIfSpaceLeft(func() syscall.Errno {
		if n.file.names[name] != nil {
			return syscall.EEXIST
		}
		n.file.names[name] = f
		n.file.changed = time.Now()
		made = n.inode(ctx, f, out)
		return 0
	})
	return made, errno
}

func (n *node) Create(
	ctx context.Context, name string, _ uint32, mode uint32, out *fuse.EntryOut,
) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	made, errno := n.add(ctx, name, newFile(syscall.S_IFREG|mode&0o7777), out)
	return made, nil, fuse.FOPEN_KEEP_CACHE, errno
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return n.add(ctx, name, newFile(syscall.S_IFDIR|mode&0o7777), out)
}

func (n *node) Mknod(ctx context.Context, name string, mode uint32, _ uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return n.add(ctx, name, newFile(mode), out)
}

func (n *node) Link(ctx context.Context, target fs.InodeEmbedder, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return n.add(ctx, name, target.(*node).file, out)
}

func (n *node) Unlink(_ context.Context, name string) syscall.Errno {
	return n.disk.change(func() syscall.Errno {
		if n.file.names[name] == nil {
			return syscall.ENOENT
		}
		delete(n.file.names, name)
		n.file.changed = time.Now()
		return 0
	})
}

func (n *node) Rmdir(ctx context.Context, name string) syscall.Errno {
	n.disk.room.mu.Lock()
	f := n.file.names[name]
	full := f != nil && len(f.names) > 0
	n.disk.room.mu.Unlock()
	if full {
		return syscall.ENOTEMPTY
	}
	return n.Unlink(ctx, name)
}

func (n *node) Rename(_ context.Context, name string, parent fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	const noReplace = 1
	to := parent.(*node)
	return n.disk.change(func() syscall.Errno {
		f := n.file.names[name]
		old := to.file.names[newName]
		switch {
		case f == nil:
			return syscall.ENOENT
		case flags&^noReplace != 0:
			return syscall.EINVAL
		case old != nil && flags == noReplace:
			return syscall.EEXIST
		case old != nil && len(old.names) > 0:
			return syscall.ENOTEMPTY
		}

		delete(n.file.names, name)
		to.file.names[newName] = f
		n.file.changed = time.Now()
		to.file.changed = time.Now()
		return 0
	})
}

// Open keeps the kernel's page cache, because processes mmap the file and nothing changes it
// outside the mount.
func (n *node) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	n.disk.wait()
	return nil, fuse.FOPEN_KEEP_CACHE, 0
}

func (n *node) Read(_ context.Context, _ fs.FileHandle, dest []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	n.disk.wait()
	n.disk.room.mu.Lock()
	defer n.disk.room.mu.Unlock()

	if at >= int64(len(n.file.data)) {
		return fuse.ReadResultData(nil), 0
	}
	copied := copy(dest, n.file.data[at:])
	return fuse.ReadResultData(dest[:copied]), 0
}

func (n *node) Write(_ context.Context, _ fs.FileHandle, b []byte, at int64) (uint32, syscall.Errno) {
	errno := n.disk.changeIfSpaceLeft(func() syscall.Errno {
		n.file.write(b, int(at))
		return 0
	})
	if errno != 0 {
		return 0, errno
	}
	return uint32(len(b)), 0
}

// Fsync handles both files and directories.
func (n *node) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	return n.disk.sync(n.file)
}

func (n *node) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	n.disk.wait()
	n.disk.room.mu.Lock()
	defer n.disk.room.mu.Unlock()

	out.Bsize = blockSize
	out.Frsize = blockSize
	out.NameLen = maxNameLen
	out.Blocks = capacity
	out.Files = capacity
	out.Ffree = capacity / 2
	if !n.disk.full {
		out.Bfree = capacity / 2
		out.Bavail = capacity / 2
	}
	return 0
}
