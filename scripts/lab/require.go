//go:build linux

package lab

// This file checks that the machine can run a lab, which needs root and several system tools.

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Require skips the test if this machine cannot run a lab. With LAB=1 it fails the test instead.
func Require(t testing.TB, tools ...string) {
	t.Helper()
	if missing := Missing(tools...); missing != "" {
		if os.Getenv("LAB") != "" {
			t.Fatal(missing)
		}
		t.Skip(missing)
	}
}

// debianPackages names the packages that provide each tool.
var debianPackages = map[string]string{
	"/lib/systemd/systemd": "systemd dbus",
	"/usr/bin/python3":     "python3",
	"/usr/sbin/haproxy":    "haproxy",
	"/usr/sbin/sshd":       "openssh-server",
	"apt-ftparchive":       "apt-utils",
	"clush":                "clustershell",
	"createrepo_c":         "createrepo-c",
	"curl":                 "curl",
	"debootstrap":          "debootstrap",
	"dnf":                  "dnf",
	"dpipe":                "vdeplug",
	"dpkg-deb":             "dpkg",
	"ip":                   "iproute2",
	"jq":                   "jq",
	"needrestart":          "needrestart",
	"nft":                  "nftables",
	"nsenter":              "util-linux",
	"qemu-system-x86_64":   "qemu-system-x86",
	"rpmbuild":             "rpm",
	"scp":                  "openssh-client",
	"setpriv":              "util-linux",
	"socat":                "socat",
	"tc":                   "iproute2",
	"tmux":                 "tmux",
	"unshare":              "util-linux",
	"prometheus":           "prometheus",
	"promtool":             "prometheus",
	"wirefilter":           "vde-wirefilter",
}

// Missing describes the unmet requirements for a lab, or returns "".
func Missing(tools ...string) string {
	if os.Geteuid() != 0 {
		return "the lab needs root: namespaces, mounts and control groups"
	}

	var lacks []string
	for _, tool := range append([]string{"ip", "tc", "nft", "unshare", "nsenter", "setpriv"}, tools...) {
		if _, err := exec.LookPath(tool); err != nil {
			lacks = append(lacks, fmt.Sprintf("%s (Debian: apt-get install %s)", tool, debianPackages[tool]))
		}
	}
	if len(lacks) > 0 {
		return "the lab needs " + strings.Join(lacks, ", ")
	}

	for _, dir := range []string{"/etc", "/usr", "/var"} {
		if isMountPoint(dir) {
			return "the lab uses an overlay of /, but " + dir + " is a separate file system"
		}
	}
	return ""
}

func isMountPoint(dir string) bool {
	b, err := os.ReadFile("/proc/self/mounts")
	return err == nil && bytes.Contains(b, []byte(" "+dir+" "))
}
