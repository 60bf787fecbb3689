package safefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"fleet/node/lib/bounded"

	"golang.org/x/sys/windows"
)

// Kind is a file type, as messages describe it.
type Kind string

// The kinds of entries.
const (
	KindAbsent    Kind = ""
	KindFile      Kind = "a regular file"
	KindDirectory Kind = "a directory"
	KindReparse   Kind = "a link, junction or other reparse point"
)

// Entry is a name in an open directory, and what it referred to when it was opened.
type Entry struct {
	Path string
	name string
	dir  *os.File
	File *os.File // nil if the entry does not exist
	Kind Kind
	info windows.ByHandleFileInformation
}

func handle(f *os.File) windows.Handle { return windows.Handle(f.Fd()) }

func win32Error(err error) error {
	if status, ok := errors.AsType[windows.NTStatus](err); ok {
		return status.Errno()
	}
	return err
}

// opening has the arguments of NtCreateFile.
type opening struct {
	access, attributes, share, disposition, options uint32
	security                                        *windows.SECURITY_DESCRIPTOR
}

const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE

func openingForExisting(access uint32) opening {
	return opening{access: access, share: shareAll, disposition: windows.FILE_OPEN}
}

func (e *Entry) open(name string, o opening) (*os.File, error) {
	text, err := windows.NewNTUnicodeString(name)
	if err != nil {
		return nil, err
	}
	object := windows.OBJECT_ATTRIBUTES{
		RootDirectory:      handle(e.dir),
		ObjectName:         text,
		SecurityDescriptor: o.security,
		Attributes:         windows.OBJ_CASE_INSENSITIVE | windows.OBJ_DONT_REPARSE,
	}
	object.Length = uint32(unsafe.Sizeof(object))

	access := o.access | windows.SYNCHRONIZE | windows.FILE_READ_ATTRIBUTES
	options := o.options | windows.FILE_OPEN_REPARSE_POINT | windows.FILE_SYNCHRONOUS_IO_NONALERT
	var h windows.Handle
	err = windows.NtCreateFile(&h, access, &object, new(windows.IO_STATUS_BLOCK), nil,
		o.attributes, o.share, o.disposition, options, 0, 0)
	if err != nil {
		return nil, win32Error(err)
	}
	return os.NewFile(uintptr(h), name), nil
}

// Open opens a clean path on a drive. It returns fs.ErrNotExist if a parent directory is
// missing, unless parents says to create it.
func Open(path string, parents bool) (*Entry, error) {
	names := strings.Split(path, `\`)
	drive, names := names[0], names[1:]
	root, err := os.Open(drive + `\`)
	if err != nil {
		return nil, err
	}

	e := &Entry{Path: root.Name(), File: root, Kind: KindDirectory}
	for i, name := range names {
		_ = e.dir.Close() // read-only, or nil
		e = &Entry{Path: filepath.Join(e.Path, name), name: name, dir: e.File}
		if i < len(names)-1 {
			err = e.loadDirectory(parents)
		} else {
			err = e.load(windows.READ_CONTROL)
		}
		if err != nil {
			e.Close()
			return nil, fmt.Errorf("%s: %w", e.Path, err)
		}
	}
	return e, nil
}

// loadDirectory opens an entry that must be a directory. If create is set, it creates a missing one.
func (e *Entry) loadDirectory(create bool) error {
	if err := e.load(windows.READ_CONTROL); err != nil {
		return err
	}
	switch {
	case e.Kind == KindDirectory:
		return nil
	case e.Kind != KindAbsent:
		return fmt.Errorf("it is %s, not a directory", e.Kind)
	case create:
		return e.Mkdir("")
	}
	return fs.ErrNotExist
}

// load opens what the name refers to.
func (e *Entry) load(access uint32) (err error) {
	_ = e.File.Close() // read-only, or nil
	e.Kind = KindAbsent
	e.File, err = e.open(e.name, openingForExisting(access))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	switch err := windows.GetFileInformationByHandle(handle(e.File), &e.info); {
	case err != nil:
		return err
	case e.info.FileAttributes&windows.FILE_ATTRIBUTE_REPARSE_POINT != 0:
		e.Kind = KindReparse
	case e.info.FileAttributes&windows.FILE_ATTRIBUTE_DIRECTORY != 0:
		e.Kind = KindDirectory
	default:
		e.Kind = KindFile
	}
	return nil
}

// reopen opens the same file with more access.
func (e *Entry) reopen(access uint32) error {
	was := *e
	if err := e.load(access | windows.READ_CONTROL); err != nil {
		return err
	}
	if e.Kind != was.Kind || e.info.FileIndexHigh != was.info.FileIndexHigh || e.info.FileIndexLow != was.info.FileIndexLow {
		return errors.New("another process replaced the file")
	}
	return nil
}

// Close closes the entry and its directory.
func (e *Entry) Close() {
	// Both are read-only, or nil.
	_ = e.dir.Close()
	_ = e.File.Close()
}

// Size returns the file's length in bytes.
func (e *Entry) Size() uint64 { return uint64(e.info.FileSizeHigh)<<32 | uint64(e.info.FileSizeLow) }

// Content returns at most limit bytes of a regular file.
func (e *Entry) Content(limit int) ([]byte, error) {
	if err := e.reopen(windows.FILE_READ_DATA); err != nil {
		return nil, err
	}
	return bounded.Excerpt(e.File, int64(limit))
}

// Mkdir creates the entry as a directory with a descriptor; "" inherits one.
func (e *Entry) Mkdir(sddl string) error {
	dir, err := e.create(e.name, opening{share: shareAll, options: windows.FILE_DIRECTORY_FILE}, sddl)
	if err != nil {
		return err
	}
	e.File, e.Kind = dir, KindDirectory
	return nil
}

func deleteOnClose(f *os.File) error {
	// FILE_DISPOSITION_INFO is a single byte, which is 1 to delete the file.
	return windows.SetFileInformationByHandle(handle(f), windows.FileDispositionInfo, new(byte(1)), 1)
}

// Remove removes the entry, if it exists.
func (e *Entry) Remove() error { return e.remove(e.name) }

// remove removes a name from the directory, if it is there.
func (e *Entry) remove(name string) error {
	_ = e.File.Close() // an open file can be neither removed nor replaced
	f, err := e.open(name, openingForExisting(windows.DELETE))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return errors.Join(deleteOnClose(f), f.Close())
}

const keptAttributes = windows.FILE_ATTRIBUTE_HIDDEN | windows.FILE_ATTRIBUTE_SYSTEM | windows.FILE_ATTRIBUTE_ENCRYPTED

// Write replaces the file atomically. The copy has its final ACL from the moment that it exists.
func (e *Entry) Write(content []byte, sddl string, private bool) error {
	temporary := temporaryName(strings.ToLower(e.name))
	_ = e.remove(temporary) // remove a leftover; if this fails, creating the file reports an error
	f, err := e.create(temporary, opening{
		access:     windows.FILE_GENERIC_WRITE | windows.DELETE,
		attributes: e.info.FileAttributes & keptAttributes,
		options:    windows.FILE_NON_DIRECTORY_FILE,
	}, sddl)
	if err != nil {
		return fmt.Errorf("create a temporary file: %w", err)
	}

	fillErr := fill(f, content, private)
	if err := errors.Join(fillErr, f.Sync()); err != nil {
		return errors.Join(err, deleteOnClose(f), f.Close())
	}
	if err := e.replaceWith(f); err != nil {
		return errors.Join(err, deleteOnClose(f), f.Close())
	}
	return errors.Join(f.Sync(), f.Close()) // flushes the rename
}

// fill writes the content of a new file. It writes private content only if the ACL has taken effect.
func fill(f *os.File, content []byte, private bool) error {
	if private {
		if err := checkPrivate(f); err != nil {
			return err
		}
	}
	_, err := f.Write(content)
	return err
}

// replaceWith renames f to the entry's name.
func (e *Entry) replaceWith(f *os.File) error {
	name, err := windows.UTF16FromString(e.name)
	if err != nil {
		return err
	}

	rename := struct { // FILE_RENAME_INFORMATION
		replaceIfExists uint32
		root            windows.Handle
		nameBytes       uint32
		name            [windows.MAX_PATH]uint16
	}{
		replaceIfExists: 1,
		root:            handle(e.dir),
		nameBytes:       uint32(2 * (len(name) - 1)), // UTF-16, without the final NUL
	}
	if copy(rename.name[:], name) < len(name) {
		return windows.ERROR_FILENAME_EXCED_RANGE
	}

	err = windows.NtSetInformationFile(handle(f), new(windows.IO_STATUS_BLOCK),
		(*byte)(unsafe.Pointer(&rename)), uint32(unsafe.Sizeof(rename)), windows.FileRenameInformation)
	if err != nil {
		return fmt.Errorf("replace the file, which must not be open or read-only: %w", win32Error(err))
	}
	return nil
}
