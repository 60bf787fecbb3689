package filecopy

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// shell runs a script in a folder, and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", "umask 022; "+script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func needRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
}

// deployment has releases that share one private file, as Capistrano lays them out.
const deployment = `mkdir -p app/releases/1 app/shared; echo old >app/shared/env; chmod 600 app/shared/env
	ln -s releases/1 app/current; ln -s ../../shared/env app/releases/1/env; `

func TestCopyWritesThroughTheLinkThatItNames(t *testing.T) {
	needRoot(t)
	for name, c := range map[string]struct{ setup, refusal, want string }{
		"root's links":          {"", "", "600 0 new"},
		"the owner's links":     {"chown -hR 71 app", "", "600 71 new"},
		"another user's links":  {"chown -hR 71 app; chown 0 app/shared/env", "another user controls", "600 0 old"},
		"anyone can replace it": {"chmod 777 app/releases/1", "another user controls", "600 0 old"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 2)
			shell(t, n.from, "echo new >local")
			for _, h := range n.hosts {
				shell(t, h.dir, deployment+c.setup)
			}

			n.order.Destination = "app/current/env"
			n.copy("local")

			for _, h := range n.hosts {
				if c.refusal == "" {
					testcheck.NoError(t, h.err)
				} else {
					wantError(t, h.err, c.refusal)
				}
				got := shell(t, h.dir, "test -L app/current/env; echo $(stat -c '%a %u' app/shared/env) $(cat app/shared/env)")
				if got != c.want {
					t.Errorf("the link's target is %q, want %q", got, c.want)
				}
			}
		})
	}
}

// A role that may copy into one folder can create links there, so those must not lead a copy out of it.
func TestLinkBelowTheDestinationNeedsDelete(t *testing.T) {
	n := newNetwork(t, 1, 1)
	h := n.hosts[0]
	old := tree{"site/env": "-> ../shared", "shared": "old"}
	writeTree(t, n.from, tree{"site/env": "new"})
	writeTree(t, h.dir, old)
	n.order.Destination = "site/"

	n.copy("site/env")
	wantError(t, h.err, "make "+h.dir+"/site/env the destination")
	n.copy("site/")
	wantError(t, h.err, "--delete")
	wantTree(t, h.dir, old)

	n.order.Delete = true
	n.copy("site/")
	testcheck.NoError(t, h.err)
	wantTree(t, h.dir, tree{"site/env": "new", "shared": "old"})
}

// openTempDir makes a folder from t.TempDir accessible to all users.
func openTempDir(t *testing.T, dir string) {
	shell(t, dir, "chmod 755 . ..")
	if closed := shell(t, dir, `while [ "$PWD" != / ]; do find . -prune ! -perm -o+x; cd -P ..; done`); closed != "" {
		t.Skip("other users cannot enter the temporary folder")
	}
}

func TestPrivateSourceStaysPrivate(t *testing.T) {
	const privateFile, privateFolder = "chmod 600 d/f", "chmod 700 d"
	for name, c := range map[string]struct {
		source, host, mode string
		refused            bool
		want               string
	}{
		"over a public file":       {source: privateFile, refused: true, want: "644 old"},
		"kept private":             {source: privateFile, mode: "0600", want: "600 new"},
		"published":                {source: privateFile, mode: "0644", want: "644 new"},
		"preserved":                {source: privateFile, mode: PreserveMode, want: "600 new"},
		"over a group's file":      {source: privateFile, host: "chmod 640 d/f", want: "640 new"},
		"into a private folder":    {source: privateFile, host: "chmod 700 d", want: "644 new"},
		"below a private folder":   {source: privateFile, host: "chmod 700 .", want: "644 new"},
		"already published":        {source: privateFile, host: "echo new >d/f", want: "644 new"},
		"a new file":               {source: privateFile, host: "rm d/f", want: "600 new"},
		"a public source":          {host: "chmod 600 d/f", want: "600 new"},
		"a folder over public one": {source: privateFolder, refused: true, want: "644 old"},
		"a new private folder":     {source: privateFolder, host: "rm -r d", want: "644 new"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 1)
			h := n.hosts[0]
			openTempDir(t, h.dir)
			shell(t, n.from, "mkdir d; echo new >d/f; "+c.source)
			shell(t, h.dir, "mkdir d; echo old >d/f; "+c.host)
			n.order.Mode = c.mode

			for _, do := range []func(...string){n.preview, n.copy} {
				do("d")
				if c.refused {
					wantError(t, h.err, "--mode 0600")
				} else {
					testcheck.NoError(t, h.err)
				}
			}

			if got := shell(t, h.dir, "echo $(stat -c %a d/f) $(cat d/f)"); got != c.want {
				t.Errorf("the host has %q, want %q", got, c.want)
			}
		})
	}
}

func TestHostThatRefusesDoesNotStopOthers(t *testing.T) {
	n := newNetwork(t, 1, 2)
	public, private := n.hosts[0], n.hosts[1]
	openTempDir(t, public.dir)
	shell(t, n.from, "echo public >a; echo secret >key; chmod 600 key")
	shell(t, public.dir, "echo old >key")

	n.copy(".")

	wantError(t, public.err, "the source is private")
	wantTree(t, public.dir, tree{"key": "old\n"})
	n.wantCopied(private)
}

func TestCollectedSecretStaysPrivate(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	openTempDir(t, to)
	shell(t, from, "echo secret >key; chmod 600 key")
	shell(t, to, "mkdir web1; echo old >web1/key")

	_, err := collectFrom(t, to, honestHost(t, from+"/key", nil))
	wantError(t, err, "the source is private")
	wantTree(t, to, tree{"web1/key": "old\n"})

	_, advice, _ := strings.Cut(err.Error(), "first: ")
	shell(t, to, advice)
	_, err = collectFrom(t, to, honestHost(t, from+"/key", nil))
	testcheck.NoError(t, err)
	wantTree(t, to, tree{"web1/key": "secret\n"})
}

func TestDeleteRefusesASourceWithoutFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	writeTree(t, ".", tree{"empty": "/", "skeleton/css": "/", "logs/a.log": "", "site/index": "", "site/tmp": "/"})
	for sources, refused := range map[string]bool{
		"empty/": true, "empty": true, "skeleton/": true, "logs/": true, "site/ empty/": true,
		"site/": false, "site/ site/": false, "site logs/a.log": false,
	} {
		rules := Rules{Delete: true, Exclude: []string{"*.log"}}
		_, err := Scan(t.Context(), strings.Fields(sources), rules, func(_, _ int64) {})
		if (err != nil) != refused {
			t.Errorf("%s: got the error %v, want refused=%v", sources, err, refused)
		}
	}
}

func TestImmutableFileIsExplained(t *testing.T) {
	for name, c := range map[string]struct{ flag, path, want string }{
		"file":        {"i", "d/f", "immutable"},
		"append-only": {"a", "d/f", "append-only"},
		"folder":      {"i", "d", "immutable"},
		"extra file":  {"i", "d/extra", "immutable"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 1)
			h := n.hosts[0]
			writeTree(t, n.from, tree{"d/f": "new"})
			writeTree(t, h.dir, tree{"d/f": "old", "d/extra": ""})
			path := h.dir + "/" + c.path
			if err := exec.Command("chattr", "+"+c.flag, path).Run(); err != nil {
				t.Skipf("cannot set the attribute: %v", err)
			}
			defer exec.Command("chattr", "-"+c.flag, path).Run()
			n.order.Delete = true

			n.copy("d")
			wantError(t, h.err, c.want)

			_, advice, _ := strings.Cut(h.err.Error(), "run: ")
			shell(t, "/", advice)
			n.copy("d")
			n.wantCopied(h)
		})
	}
}
