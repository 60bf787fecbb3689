package patch

// /boot is often a small partition. A package's script builds the initramfs there, so the package
// manager's own check for space misses it, and a full /boot leaves a kernel that cannot start.
// The next kernel is assumed to need as much space as the running one.

import (
	"fmt"
	"os"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
	"fleet/node/system/pkgtool"
)

// kernelImage matches the packages that put a kernel into /boot.
var kernelImage = lazyregexp.New(`^linux-image-(unsigned-)?[0-9]|^kernel[0-9.]*(-default|-uek|-rt|-64k)?(-core)?$`)

// checkKernelFits returns an error if steps install a kernel for which /boot has no room.
func (w *worker) checkKernelFits(steps []patchspec.Step) error {
	installsKernel := false
	for _, s := range steps {
		if !kernelImage.MatchString(s.Target().Name) {
			continue
		}
		switch s.Action {
		case patchspec.Remove:
			return nil // dnf makes room by removing its oldest kernel
		case patchspec.Add, patchspec.Upgrade:
			installsKernel = true
		}
	}

	if !installsKernel {
		return nil
	}
	return w.checkBootSpace()
}

// checkBootSpace returns an error if /boot has no room for another kernel.
func (w *worker) checkBootSpace() error {
	needed := w.runningKernelSize()
	if needed == 0 {
		return nil // the host does not start from /boot, as in a container
	}

	space, err := disk.Free(w.tools.Path("/boot"))
	if err != nil {
		return err
	}
	if space.Free < needed {
		return fmt.Errorf("/boot is nearly full: %d MiB are free, and a kernel needs about %d; remove old kernels", space.Free>>20, needed>>20)
	}
	return nil
}

// runningKernelSize returns the bytes that the running kernel and its initramfs use in /boot.
func (w *worker) runningKernelSize() (size int64) {
	release := pkgtool.ReadLine(w.tools.Path("/proc/sys/kernel/osrelease"))
	files := []string{
		"vmlinuz-" + release,
		"initrd.img-" + release,         // Debian
		"initramfs-" + release + ".img", // Red Hat
		"initrd-" + release,             // SUSE
	}

	for _, name := range files {
		// A host has only some of them. A link to another file system takes no space here.
		if info, err := os.Lstat(w.tools.Path("/boot/" + name)); err == nil {
			size += info.Size()
		}
	}
	return size
}
