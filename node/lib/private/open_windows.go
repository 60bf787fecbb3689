package private

// Opening files and directories with options that package os lacks.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Create creates a private file for reading and writing, and fails if path exists. The file has
// its ACL from the start, because a handle that another user opened earlier would stay valid.
func Create(path string) (*os.File, error) {
	sd, err := descriptor(path, "")
	if err != nil {
		return nil, err
	}
	attributes := windows.SecurityAttributes{SecurityDescriptor: sd}
	attributes.Length = uint32(unsafe.Sizeof(attributes))

	var h windows.Handle
	name, err := windows.UTF16PtrFromString(path)
	if err == nil {
		h, err = windows.CreateFile(name, windows.GENERIC_READ|windows.GENERIC_WRITE, windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE,
			&attributes, windows.CREATE_NEW, windows.FILE_ATTRIBUTE_NORMAL|windows.FILE_FLAG_OPEN_REPARSE_POINT, 0)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(h), path), nil
}

// CreateIn is Create for a name directly in an open directory.
func CreateIn(dir *os.Root, name string) (*os.File, error) {
	if filepath.Base(name) != name || !filepath.IsLocal(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	sd, err := descriptor(filepath.Join(dir.Name(), name), "")
	if err != nil {
		return nil, err
	}
	d, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return openAt(d, name, windows.FILE_GENERIC_READ|windows.FILE_GENERIC_WRITE, windows.FILE_CREATE, sd)
}

// flushDir syncs a directory through a second handle, because Windows requires write access for that.
func flushDir(d *os.File, sync func(*os.File) error) error {
	writable, err := openAt(d, "", windows.FILE_WRITE_DATA, windows.FILE_OPEN, nil)
	if err == nil {
		err = errors.Join(sync(writable), writable.Close())
	}

	for _, unable := range []error{
		fs.ErrPermission,
		windows.ERROR_SHARING_VIOLATION,
		errors.ErrUnsupported,
		windows.ERROR_INVALID_FUNCTION,
		windows.ERROR_INVALID_PARAMETER,
	} {
		if errors.Is(err, unable) { // not every account and file system can flush a directory
			return nil
		}
	}
	return err
}

// openAt opens a name in dir, or dir itself if name is empty. It does not follow a link.
func openAt(dir *os.File, name string, access, disposition uint32, sd *windows.SECURITY_DESCRIPTOR) (*os.File, error) {
	text, err := windows.NewNTUnicodeString(name)
	if err != nil {
		return nil, err
	}
	object := windows.OBJECT_ATTRIBUTES{
		RootDirectory:      windows.Handle(dir.Fd()),
		ObjectName:         text,
		SecurityDescriptor: sd,
		Attributes:         windows.OBJ_CASE_INSENSITIVE,
	}
	object.Length = uint32(unsafe.Sizeof(object))

	var h windows.Handle
	path := filepath.Join(dir.Name(), name)
	err = windows.NtCreateFile(&h, access|windows.SYNCHRONIZE, &object, new(windows.IO_STATUS_BLOCK), nil, windows.FILE_ATTRIBUTE_NORMAL,
		windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE|windows.FILE_SHARE_DELETE, disposition,
		windows.FILE_OPEN_REPARSE_POINT|windows.FILE_SYNCHRONOUS_IO_NONALERT, 0, 0)
	if status, failed := errors.AsType[windows.NTStatus](err); failed {
		return nil, &fs.PathError{Op: "open", Path: path, Err: status.Errno()}
	}
	return os.NewFile(uintptr(h), path), nil
}
