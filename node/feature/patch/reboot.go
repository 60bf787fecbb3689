package patch

// An update changes files on disk, but the kernel and running processes keep the code that they have
// loaded. A host needs a reboot if it has a newer kernel or microcode, if a package has requested one
// by creating a flag file, or if a process still uses a system library that was replaced. If only a
// program's own files were replaced, restarting that program is enough.
//
// rebootReasons examines the host as it is. predictRebootReasons is for the plan of an installation.

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/feature/inventory"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// oldKernelRuns ends the reason "kernel NEW is installed, OLD runs". rebootProblem recognizes that
// reason by it, to detect a host that has booted its old kernel again.
const oldKernelRuns = " runs"

// rebootReasons returns why the host must reboot to run the installed code, and which services
// and programs need only a restart.
func rebootReasons(root string, f *patchscan.Found) (why, restart []string) {
	// The kernel comes first, because rebootProblem looks for it there.
	if reason := kernelRebootReason(root, f); reason != "" {
		why = append(why, reason)
	}

	for _, flag := range []string{pkgmanager.RebootRequired, "/run/reboot-needed"} { // the second is zypper's
		if _, err := os.Stat(filepath.Join(root, flag)); err == nil {
			requesters := strings.Fields(pkgtool.ReadLine(filepath.Join(root, flag+".pkgs")))
			why = append(why, "requested by "+cmp.Or(textlist.Abbreviate(requesters), flag))
		}
	}

	// Other microcode packages create one of the flag files, but this one does not.
	for _, p := range f.Packages {
		if p.Name == "microcode_ctl" && p.InstalledTime.After(pkgtool.BootTime(root)) {
			why = append(why, "new microcode is installed")
		}
	}

	var programs []string
	for _, c := range inventory.RunningCode(root) {
		switch {
		case !c.Deleted:
			// The file has not been replaced.
		case systemLibrary(c.Path):
			programs = append(programs, c.Program)
		default:
			restart = append(restart, cmp.Or(c.Service, c.Program))
		}
	}
	if len(programs) > 0 {
		why = append(why, "libraries were replaced that are in use by "+textlist.Abbreviate(programs))
	}

	slices.Sort(restart)
	return why, slices.Compact(restart)
}

// kernelRebootReason returns why the running kernel is out of date, or "".
func kernelRebootReason(root string, f *patchscan.Found) string {
	running := pkgtool.ReadLine(filepath.Join(root, "proc/sys/kernel/osrelease"))

	// Each installed kernel has a directory of modules. Only those of the running flavor, such as
	// "generic" in 5.15.0-91-generic, count as its successors.
	runningFlavor, newestVersion := pkgversion.Kernel(running)
	newest := running
	for _, path := range pkgtool.MatchingFiles(filepath.Join(root, "lib/modules/*/modules.dep")) {
		name := filepath.Base(filepath.Dir(path))
		flavor, version := pkgversion.Kernel(name)
		if flavor == runningFlavor && f.Compare(version, newestVersion) > 0 {
			newest, newestVersion = name, version
		}
	}
	if newest != running {
		return fmt.Sprintf("kernel %s is installed, %s%s", newest, running, oldKernelRuns)
	}

	// A deb can replace the kernel without changing its release name.
	for _, p := range f.Packages {
		if p.Name == "linux-image-"+running && p.InstalledTime.After(pkgtool.BootTime(root)) {
			return fmt.Sprintf("kernel %s was replaced since it was started", running)
		}
	}
	return ""
}

var (
	// bootPackage matches kernels, microcode and firmware. toolPackage matches the packages
	// with similar names that play no part in booting, such as kernel-headers.
	bootPackage = lazyregexp.New(`^linux-image|^kernel($|-)|^kernel[0-9]|-kernel($|-)|microcode|ucode|firmware`)
	toolPackage = lazyregexp.New(`-(headers|devel|tools|doc|macros|server)($|-)`)
)

// predictRebootReasons predicts what rebootReasons will find after some steps.
func (w *worker) predictRebootReasons(ctx context.Context, steps []patchspec.Step) (why []string, err error) {
	if w.windowsUpdate != nil { // the host uses Windows Update
		return w.windowsUpdate.ExpectReboot(steps), nil
	}

	var replaced []patchspec.Target // the installed versions that the steps replace or remove
	var boot []string               // the kernels and firmware that they install
	for _, s := range steps {
		t := s.Target()
		isRemoval := s.To == ""
		if !isRemoval && bootPackage.MatchString(t.Name) && !toolPackage.MatchString(t.Name) {
			boot = append(boot, t.Name)
		}

		if old, installed := w.replacedBy(s); installed {
			replaced = append(replaced, old)
		}
	}
	if len(boot) > 0 {
		why = append(why, "new kernel or firmware: "+textlist.Abbreviate(boot))
	}
	if len(replaced) == 0 {
		return why, nil
	}

	// Files also lists the flag file if a package's script mentions it. An error is returned at the
	// end, along with the reasons that were found.
	files, err := w.manager.Files(ctx, replaced)
	if slices.Contains(files, pkgmanager.RebootRequired) {
		why = append(why, "a package's installation script may request it")
	}

	if programs := w.programsUsing(files); len(programs) > 0 {
		why = append(why, "replaces libraries that are in use by "+textlist.Abbreviate(programs))
	}
	return why, err
}

// programsUsing returns the running programs that have loaded a system library among files.
func (w *worker) programsUsing(files []string) (programs []string) {
	libraries := map[string]bool{}
	for _, path := range files {
		if systemLibrary(path) {
			libraries[strings.TrimPrefix(path, "/usr")] = true // /lib may be a link to /usr/lib
		}
	}

	for _, c := range inventory.RunningCode(w.tools.Path("/")) {
		if libraries[strings.TrimPrefix(c.Path, "/usr")] {
			programs = append(programs, c.Program)
		}
	}
	return programs
}

func systemLibrary(path string) bool {
	return strings.Contains(path, ".so") && (strings.HasPrefix(path, "/usr/") || strings.HasPrefix(path, "/lib"))
}
