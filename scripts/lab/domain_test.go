//go:build lab && linux

package lab_test

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// joinPassword has characters that a shell or printf would interpret.
const joinPassword = `-n J0in%s\t $HOME "it's" pässword`

// controllerScript provisions the domain. Unpacking the packages is cheaper than installing
// them, and the controller needs none of their scripts.
const controllerScript = `
for deb in debs/*.deb; do dpkg-deb --fsys-tarfile "$deb" | tar -C / --keep-directory-symlink -x; done
ldconfig
mkdir -p /var/log/samba
rm -f /etc/samba/smb.conf
samba-tool domain provision --realm=CORP.TEST --domain=CORP --host-ip=10.77.0.1 \
	--option='vfs objects = dfs_samba4 acl_xattr xattr_tdb' \
	--option='server services = ldap cldap kdc dns rpc s3fs winbindd'
samba_spnupdate
samba-tool user create alice Al1ce-password
samba-tool user create joiner --random-password
samba-tool group addmembers 'Domain Admins' joiner
samba-tool ou create 'OU=Web Servers'
samba-tool domain passwordsettings set --account-lockout-threshold=5
`

// sendPackages copies Debian packages, and the dependencies that the machine lacks, to
// /root/debs on a host. Installed on the machine, they would change its PAM and NSS settings.
func sendPackages(t *testing.T, h *lab.Host, names ...string) {
	t.Helper()
	dir := t.TempDir()
	args := []string{
		"install", "--download-only", "--reinstall", "--yes", "--no-install-recommends",
		"-o", "Debug::NoLocking=1", "-o", "Acquire::Retries=3", "-o", "Dir::Cache::archives=" + dir,
	}
	if out, err := exec.CommandContext(t.Context(), "apt-get", append(args, names...)...).CombinedOutput(); err != nil {
		t.Fatalf("download packages: %v\n%s", err, out)
	}
	archive, err := exec.CommandContext(t.Context(), "tar", "-C", dir, "-c", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	h.RunIn(lab.Input{Stdin: string(archive)}, "sh", "-c", "mkdir debs && tar -C debs -x").OK()
}

// TestDomainJoin joins a host to a Samba domain controller with the real realmd, adcli and SSSD.
func TestDomainJoin(t *testing.T) {
	t.Parallel()
	lab.Require(t, "apt-get", "dpkg-deb")
	l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"dc1", "web1"}, Systemd: true, Families: lab.IPv4Only})
	dc, web := l.Host("dc1"), l.Host("web1")
	slow := lab.Input{Limit: 10 * time.Minute, Env: []string{"DEBIAN_FRONTEND=noninteractive"}}
	sendPackages(t, dc, "samba", "samba-ad-provision", "samba-dsdb-modules", "samba-vfs-modules", "winbind")
	sendPackages(t, web, "realmd", "adcli", "sssd", "sssd-tools", "libnss-sss", "libpam-sss", "packagekit")
	dc.RunIn(slow, "sh", "-ec", controllerScript).OK()
	dc.RunIn(slow, "samba-tool", "user", "setpassword", "joiner", "--newpassword="+joinPassword).OK()
	dc.Sh("systemd-run --collect --unit=controller samba --interactive --model=single").OK()

	web.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	secret := func(value string) {
		web.RunIn(lab.Input{Stdin: value}, "fleet", "param", "put", "/ad/password", "--secret").OK()
	}
	join := func(code int, parameters ...string) lab.Result {
		t.Helper()
		args := []string{"fleet", "run", "web1", "--document", "Fleet-JoinDomain"}
		for _, p := range []string{"DirectoryName=corp.test", `User=CORP\joiner`, "Password={{ssm-secure:/ad/password}}", "DirectoryOU=OU=Web Servers"} {
			if name, _, _ := strings.Cut(p, "="); !strings.Contains(strings.Join(parameters, " "), name+"=") {
				args = append(args, p)
			}
		}
		r := web.RunIn(slow, append(args, parameters...)...)
		if strings.Contains(r.Stdout+r.Stderr, joinPassword) {
			t.Errorf("the output has the password:\n%s%s", r.Stdout, r.Stderr)
		}
		return r.Want(code)
	}
	const failed, unchanged = 2, "unchanged: domain corp.test"
	state := func() string { return web.Sh("sha256sum /etc/krb5.keytab /etc/sssd/sssd.conf").OK().Stdout }
	login := func() {
		t.Helper()
		l.Wait("a domain user to log in", 3*time.Minute, func() bool {
			r := web.RunIn(lab.Input{Stdin: "Al1ce-password\n"}, "setpriv", "--reuid=65534", "su", "alice@corp.test", "-c", "id -un")
			return strings.Contains(r.Stdout, "alice@corp.test")
		})
	}

	t.Log("prerequisites")
	secret("Wr0ng-password")
	join(failed).Has("missing packages: realmd, adcli, sssd")
	web.RunIn(slow, "sh", "-c", "rm -f /var/lib/man-db/auto-update; dpkg --force-unsafe-io -i debs/*.deb && systemctl reload dbus").OK()
	join(failed).Has("DNS servers")
	web.Sh("echo nameserver 10.77.0.1 >/etc/resolv.conf; sed -i 's/ dc1$/ dc1.corp.test dc1/' /etc/hosts").OK()
	l.Wait("the controller", 3*time.Minute, func() bool { return web.Sh("realm discover corp.test").Code == 0 })
	join(failed).Has("input password: .*grant")
	web.Fleet("param", "grant", "/ad/", "--all").OK()

	t.Log("failed joins")
	join(0, "Check=True").Has("would change: domain corp.test: join as WEB1")
	join(failed).Has("wrong password")
	dc.Sh("samba-tool user show joiner").OK().Has("badPwdCount: 1\n")
	secret(joinPassword)
	join(failed, "DirectoryOU=OU=Absent").Has("check directoryOU")
	web.Sh("test ! -e /etc/krb5.keytab && test ! -e /etc/sssd/sssd.conf").OK()

	t.Log("join")
	// The wrapper records all processes' arguments while the password is in use.
	web.WriteFile("/root/wrapper", "#!/bin/sh\nps -eww -o args >>/var/tmp/arguments\nexec /opt/adcli \"$@\"\n")
	web.Sh("mv /usr/sbin/adcli /opt && install /root/wrapper /usr/sbin/adcli").OK()
	join(0).Has("changed: domain corp.test: join as WEB1")
	dc.Sh("samba-tool computer show WEB1").OK().Has("dn: CN=WEB1,OU=Web Servers,")
	login()
	web.Sh("getent passwd alice@corp.test").OK()
	joined := state()
	join(0).Has(unchanged)
	join(0, "User=", "Password=", "DirectoryName=CORP.test.").Has(unchanged)
	join(failed, "DirectoryName=other.test").Has("member of corp.test")

	t.Log("unreachable controller")
	dc.Sh("nft 'add table inet down; add chain inet down input { type filter hook input priority 0; }; add rule inet down input th dport { 88, 389 } reject'").OK()
	join(failed).Has("cannot verify the machine account: cannot find or reach a domain controller")
	dc.Sh("nft delete table inet down").OK()

	t.Log("deleted machine account")
	dc.Sh("samba-tool computer delete WEB1").OK()
	join(0, "Check=True").Has("would change: .*was deleted: rejoin as WEB1")
	if state() != joined {
		t.Error("the keytab or sssd.conf changed without a join")
	}
	join(0).Has("changed: .*was deleted: rejoin as WEB1")

	t.Log("reset machine account")
	// Change the machine password twice, because a domain controller also accepts the previous one.
	dc.Sh("for i in 1 2; do samba-tool user setpassword 'WEB1$' --random-password; done").OK()
	web.RunIn(slow, "fleet", "state", "put", "domain", "--all", "--schedule", "once", "--document", "Fleet-JoinDomain",
		"DirectoryName=corp.test", "User=joiner@corp.test", "Password={{ssm-secure:/ad/password}}").OK()
	web.Fleet("state", "history", "domain", "web1").OK().Has("was reset: rejoin as WEB1")
	web.Sh("systemctl stop sssd && rm /var/lib/sss/db/*").OK()
	join(0).Has("changed: .*start sssd")
	login()

	t.Log("another account name and a fixed controller")
	web.RunIn(slow, "realm", "leave").OK()
	dc.Sh("samba-tool computer delete WEB1").OK()
	join(0, "HostName=short", "Server=dc1.corp.test").Has("changed: domain corp.test: join as SHORT")
	login()

	t.Log("the password is stored nowhere")
	join(1, "Password="+joinPassword).Has("parameter Password: .*ssm-secure")
	web.Sh("journalctl >/var/tmp/journal; grep -c 'realm join' /var/tmp/arguments && grep -c 'adcli join' /var/tmp/arguments").OK()
	web.RunIn(lab.Input{Stdin: joinPassword + "\n", Limit: slow.Limit}, "grep", "-rlaF", "-D", "skip", "-f", "-",
		"/var/lib/fleet", "/var/lib/sss", "/var/cache/realmd", "/var/log", "/var/tmp", "/tmp", "/etc", "/root").Want(1)
}
