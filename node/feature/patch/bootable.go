package patch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// This file checks for conditions that delay or prevent a reboot.

// The alternatives of bootSupport.
const (
	bootSupportPrefixes = `^(grub|shim|initramfs-tools|dracut|linux-(base|modules)|cryptsetup)`
	bootSupportNames    = `^(systemd(-boot|-sysv|-udev)?|udev|kmod|libc6|glibc|lvm2|mdadm)$`
	bootSupportSuffixes = `dkms$|-initramfs$`
)

// bootSupport matches what a host needs to boot besides its kernel and firmware: the boot loader,
// the initramfs, kernel modules, storage tools, the init system and libc.
var bootSupport = lazyregexp.New(bootSupportPrefixes + "|" + bootSupportNames + "|" + bootSupportSuffixes)

// bootCritical reports whether a host may fail to boot without a package.
func bootCritical(name string) bool {
	if toolPackage.MatchString(name) {
		return false
	}
	return bootPackage.MatchString(name) || bootSupport.MatchString(name)
}

func checkBootable(packages []patchspec.Package) error {
	for _, p := range packages {
		if p.Broken != "" && bootCritical(p.Name) {
			return fmt.Errorf("the boot package %s is not completely installed", p.Name)
		}
	}
	return nil
}

// CheckBootable returns an error if a boot package is known to be partly installed.
func (p *Part) CheckBootable(ctx context.Context) error {
	var packages []patchspec.Package
	m, _, err := pkgmanager.Open(&pkgtool.Tools{Log: io.Discard})
	if err == nil {
		packages, err = m.Installed(ctx)
	}
	if err != nil {
		return nil //nolint:nilerr // a host without a supported package database can still be rebooted
	}

	if s, err := Load(p.dir()); err == nil {
		s.markUnfinished(packages)
	}
	return checkBootable(packages)
}

// checkSafeToReboot returns why this installation must not reboot the host.
func (w *worker) checkSafeToReboot() error {
	if len(w.saved.Unfinished) > 0 { // it may be a kernel without its initramfs
		return errors.New("the scripts of a package have not run")
	}
	if open := w.saved.Open; open != nil && w.windowsUpdate == nil {
		for _, p := range open.Tried {
			if t := p.Target(); bootCritical(t.Name) && !patchspec.HasInstalled(w.found.Packages, t) {
				return fmt.Errorf("the boot package %s failed to install", t.Name)
			}
		}
	}
	return checkBootable(w.found.Packages)
}

// Inhibitors names the programs that block a shutdown through systemd-logind.
func Inhibitors(ctx context.Context) string {
	out, err := new(pkgtool.Tools).Read(ctx, "busctl", "--auto-start=no", "--timeout=10", "call",
		"org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager", "ListInhibitors")
	if err != nil {
		return "" // without logind there are none
	}
	return textlist.Abbreviate(parseInhibitors(out))
}

// busctlString matches the content of a quoted string, which can have backslash escapes.
const busctlString = `(?:[^"\\]|\\.)*`

// inhibitor matches one lock in the output of busctl, such as:
//
//	"shutdown:sleep" "backup" "A backup is running" "block" 0 1234
var inhibitor = lazyregexp.New(strings.Join([]string{
	`"([a-z:-]+)"`,             // what it inhibits
	`"(` + busctlString + `)"`, // who holds it
	`"` + busctlString + `"`,   // why
	`"([a-z-]+)"`,              // mode
	`\d+`,                      // user ID
	`(\d+)`,                    // process ID
}, " "))

func parseInhibitors(out string) (holders []string) {
	for _, m := range inhibitor.FindAllStringSubmatch(out, -1) {
		what, who, mode, pid := m[1], m[2], m[3], m[4]
		if mode == "block" && slices.Contains(strings.Split(what, ":"), "shutdown") {
			program, _, _ := strings.Cut(who, " ") // by default it is a command line, which can hold secrets
			holders = append(holders, fmt.Sprintf("%.40s (PID %s)", program, pid))
		}
	}
	return holders
}
