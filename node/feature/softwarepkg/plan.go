package softwarepkg

// This file plans which scripts of a package run. The plan depends on two versions in the host's
// record: Good is the last one whose installation succeeded, and Partial, if set, is one whose
// scripts have run since without completing.

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// The scripts of a package, without their extension.
const (
	install   = "install"
	uninstall = "uninstall"
	update    = "update"
	validate  = "validate"
)

// script is one script of a change.
type script struct {
	Name    string
	Of      *version // the version whose archive has the script
	MayLack bool     // the package need not have it
	MayFail bool     // it cleans up after an incomplete installation

	// Rebooted marks a validation that runs early, because the script after it has rebooted the host.
	Rebooted bool `json:",omitempty"`
}

// file returns the script's name in the archive.
func (s script) file() string {
	if runtime.GOOS == "windows" {
		return s.Name + ".ps1"
	}
	return s.Name + ".sh"
}

// change is the work of one step. It is saved with the record, so that it survives a reboot.
type change struct {
	Step    string   // identifies the step that planned it; no other step continues it
	ID      string   // random; together with Started, it identifies one run of a script
	Started int      // how many runs of scripts have ended
	Scripts []script // those that remain
	Result  *version // what is installed if they succeed

	// During a rollback, these are the outcome of the script that failed.
	Failure  string
	Code     int32
	TimedOut bool
}

// has reports whether the unpacked archive contains a script.
func (r *record) has(s script) bool {
	info, err := os.Stat(filepath.Join(r.folder(s.Of), s.file()))
	return err == nil && info.Mode().IsRegular()
}

// installScripts returns the scripts that install v. For example, to replace version 1 with 2:
//
//	in place:   update of 2, validate of 2
//	otherwise:  uninstall of 1, install of 2, validate of 2
func (r *record) installScripts(v *version, inPlace bool) []script {
	scripts := []script{{Name: install, Of: v}, {Name: validate, Of: v, MayLack: true}}
	if inPlace {
		if r.Good != nil && !r.Good.is(v) {
			scripts[0].Name = update
		}
		return scripts
	}

	if old := r.present(); old != nil && !old.is(v) {
		removal := script{Name: uninstall, Of: old, MayLack: true, MayFail: r.Partial != nil}
		return append([]script{removal}, scripts...)
	}
	return scripts
}

// reconfigureScripts returns the scripts that give the installed version other arguments. They are
// those that would replace it with another version. A first version often has no update script, so
// an in-place update falls back on the install script.
func (r *record) reconfigureScripts(inPlace bool) []script {
	scripts := []script{{Name: install, Of: r.Good}, {Name: validate, Of: r.Good, MayLack: true}}
	if !inPlace {
		removal := script{Name: uninstall, Of: r.Good, MayLack: true, MayFail: r.Partial != nil}
		return append([]script{removal}, scripts...)
	}

	if r.has(script{Name: update, Of: r.Good}) {
		scripts[0].Name = update
	}
	return scripts
}

// planAfterReboot plans how to continue after the first of the remaining scripts has asked for a reboot.
//
// Many installers ask for a reboot whenever they run. As in SSM, the validate script therefore decides
// whether an installation is complete, and the installer runs again only if it is not. Without a
// validate script, nothing shows that the installer has finished, so it always runs again.
func (s *step) planAfterReboot() {
	current := s.Change.Scripts[0]
	if current.Name != install && current.Name != update {
		return
	}

	validation := script{Name: validate, Of: current.Of, Rebooted: true}
	if !s.has(validation) {
		fmt.Fprintf(s.task.Stderr, "%s runs again after the reboot, because the package has no %s\n", current.file(), validation.file())
		return
	}
	s.Change.Scripts = slices.Insert(s.Change.Scripts, 0, validation)
}

// rollbackScripts returns the scripts that restore the last good version after a failure, if there is one.
func (s *step) rollbackScripts() []script {
	const inPlace = false
	switch {
	case s.changesArguments(s.Change.Result):
		return s.reconfigureScripts(inPlace)
	case s.Good == nil || s.Good.is(s.Change.Result):
		return nil
	}
	return s.installScripts(s.Good, inPlace)
}
