package patch

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// desired reads "STATE[+check][+removals] NAME...".
func (h *testHost) desired(text string) Desired {
	h.t.Helper()
	head, names, _ := strings.Cut(text, " ")
	words := strings.Split(head, "+")
	packages, err := patchspec.ParseNames(words[0], []string{names})
	if err != nil {
		h.t.Fatal(err)
	}
	return Desired{
		Packages: packages, State: words[0], Check: slices.Contains(words, "check"), AllowRemovals: slices.Contains(words, "removals"),
		Dir: h.Path("/state"), Command: "ensure",
	}
}

// ensures requires exactly some changes, and none from a second run.
func (h *testHost) ensures(text, want string) {
	h.t.Helper()
	d := h.desired(text)
	for range 2 {
		changes, err := ensure(h.t.Context(), h.Tools, h.agent, d)
		if err != nil {
			h.t.Errorf("%s: %v", text, err)
			return
		}
		same(h.t, text, strings.NewReplacer(".all", "", ".noarch", "").Replace(strings.Join(changes, ", ")), want)
		if d.Check || want == "" {
			return
		}
		want = ""
	}
}

// refuses requires an error with some text, and no change.
func (h *testHost) refuses(text, cause string) {
	h.t.Helper()
	changes, err := ensure(h.t.Context(), h.Tools, h.agent, h.desired(text))
	if len(changes) > 0 || err == nil || !strings.Contains(err.Error(), cause) {
		h.t.Errorf("%s: changes %q, error %v; want only an error with %q", text, changes, err, cause)
	}
}

func TestEnsureApt(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "old 1", "held 1", "lib 1", "app 1; Depends: lib", "base 1", "fleet 1; Depends: base")
	h.publish("more", "", "old 2", "held 2", "new 1; Depends: dep", "dep 1", "g++ 1", "postfix 1; Provides: mta", "rival 1; Conflicts: new", "needs 1; Depends: nowhere")
	h.sh("echo held hold | dpkg --set-selections; rm var/lib/apt/lists/*Packages*")

	texts, err := pkgmanager.Differences(t.Context(), h.Tools, h.desired("present old=2 new lib").goal())
	if same(t, "differences", strings.Join(texts, ", "), "upgrade old.all 1 -> 2, install new"); err != nil {
		t.Error(err)
	}
	h.ensures("present old, NEW g++", "install dep 1, install g++ 1, install new 1")
	same(t, "automatically installed", h.sh("sed -n 's/^Package: //p' var/lib/apt/extended_states"), "dep")
	h.ensures("latest+check dep", "mark dep as manually installed")
	h.ensures("present dep", "mark dep as manually installed")
	same(t, "automatically installed", h.sh("apt-mark showauto"), "")
	h.ensures("latest+check old", "upgrade old 1 -> 2")
	h.ensures("latest old lib", "upgrade old 1 -> 2")
	h.ensures("present old=1", "downgrade old 2 -> 1")
	for text, cause := range map[string]string{
		"present old=3":        "'3' for 'old' was not found",
		"present mta":          "virtual package; name its provider: postfix",
		"present old-":         "no source has a package old-",
		"present postfix+":     "no source has a package postfix+",
		"present post.ix":      "no source has a package post.ix",
		"present needs":        " nowhere but ",
		"present rival":        "would also remove new",
		"latest held":          "held",
		"absent held":          "held",
		"absent lib":           "would also remove app",
		"absent+removals base": "refusing to remove the package fleet",
	} {
		h.refuses(text, cause)
	}
	h.ensures("present+removals rival", "install rival 1, remove new 1")
	h.ensures("absent+removals lib nothing mta", "remove app 1, remove lib 1")
	h.ensures("absent g++", "remove g++ 1")

	h.write("/etc/apt/sources.list.d/gone.list", "deb [trusted=yes arch=amd64] copy:"+h.Path("/gone")+" gone main\n")
	h.refuses("latest rival", "cannot refresh")
	h.refuses("present nothing", "cannot refresh")
	h.ensures("present postfix", "install postfix 1")
}

func TestEnsureRepairsDpkg(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "kept 1")
	h.publish("more", "", "half 1; Postinst: test -e "+h.Path("/works"), "bad 1; Postinst: false")
	fails := func(name string) {
		t.Helper()
		for range 2 {
			if _, err := ensure(t.Context(), h.Tools, h.agent, h.desired("present "+name)); err == nil {
				t.Errorf("%s counts as present although its script fails", name)
			}
		}
	}
	fails("half")
	h.write("/works", "")
	h.ensures("present half", "configure half 1")
	fails("bad")
	h.publish("more", "", "bad 2")
	h.ensures("latest bad", "upgrade bad 1 -> 2")

	h.sh("sed -i '/^Package: kept/,/^$/s/install ok installed/deinstall ok config-files/' var/lib/dpkg/status")
	h.ensures("absent kept", "")
	h.ensures("present kept", "install kept 1")
}

func TestEnsureWaitsForPatchingAndFinishesItsTransaction(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "kept 1")
	h.publish("more", "", "slow 1; Postinst: cd "+h.Root+" && touch began && until test -e cancelled;do sleep 0.1;done")
	release, err := awaitLock(t.Context(), h.Path("/state"), "patching", pkgtool.LockTime)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := ensure(ctx, h.Tools, h.agent, h.desired("present slow")); err == nil || !strings.Contains(err.Error(), "another command") {
		t.Errorf("beside a patch installation: %v", err)
	}
	release()

	ctx, cancel = context.WithCancel(t.Context())
	defer cancel()
	busy := make(chan bool, 1)
	go func() {
		for _, err := os.Stat(h.Path("/began")); err != nil && ctx.Err() == nil; _, err = os.Stat(h.Path("/began")) {
			time.Sleep(20 * time.Millisecond)
		}
		cancel()
		time.Sleep(200 * time.Millisecond)
		busy <- holdsLock(h.Path("/state"), "ensure")
		os.WriteFile(h.Path("/cancelled"), nil, 0o600)
	}()
	changes, err := ensure(ctx, h.Tools, h.agent, h.desired("present slow"))
	if cancel(); err != nil || !slices.Equal(changes, []string{"install slow.all 1"}) || !<-busy {
		t.Errorf("cancelled transaction: %q, %v", changes, err)
	}
}

func TestEnsureRPM(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host,updates old 1-1
			updates old 1:2-1
			host held 1-1
			updates held 2-1
			host lib 1-1
			host app 1-1; Requires: lib
			updates new 1-1; Requires: dep
			updates dep 1-1
			updates script 1-1; post error("no")
			updates postfix 1-1; Provides: mta`)
		h.exclude("held")
		h.ensures("present old=1 new", "install dep 1-1, install new 1-1")
		h.ensures("latest+check old", "upgrade old 1-1 -> 1:2-1")
		h.ensures("latest old new lib", "upgrade old 1-1 -> 1:2-1")
		h.ensures("present old=2 old.noarch=1:2-1", "")
		h.ensures("present old=1-1", "downgrade old 1:2-1 -> 1-1")
		h.refuses("present mta", "postfix")
		h.refuses("present nothing", "nothing")
		h.refuses("absent held", "held")
		h.refuses("latest new held", "upgrade held")
		if _, err := ensure(t.Context(), h.Tools, h.agent, h.desired("present script")); err == nil {
			t.Error("a failed script was not reported")
		}
		h.mirror.Close()
		h.refuses("latest old", "cannot refresh")
		h.refuses("absent lib", "would also remove app")
		h.ensures("absent+removals lib new nothing", "remove app 1-1, remove lib 1-1, remove new 1-1")
	})
}

func TestEnsureKeepsRPMDependency(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			updates app 1-1; Requires: lib3.1, unused
			updates lib3.1 1-1
			updates unused 1-1`)
		h.ensures("present app", "install app 1-1, install lib3.1 1-1, install unused 1-1")
		texts, err := pkgmanager.Differences(t.Context(), h.Tools, h.desired("present app lib3.1.noarch").goal())
		testcheck.NoError(t, err)
		same(t, "differences", strings.Join(texts, ", "), "mark lib3.1.noarch as manually installed")
		h.ensures("present lib3.1", "mark lib3.1 as manually installed")
		h.sh("find usr/local/bin -type f ! -name rpm -exec chmod -x {} +") // an unchanged run starts only rpm
		h.ensures("present lib3.1", "")
		h.sh("chmod +x usr/local/bin/*")
		remove := []string{"dnf", "-y", "autoremove", "app"}
		if h.suse {
			remove = []string{"zypper", "-n", "remove", "--clean-deps", "app"}
		}
		testcheck.NoError(t, h.Tools.Do(t.Context(), remove...))
		same(t, "installed", h.sh(`rpm -qa --qf '%{NAME}\n' | sort`), "lib3.1\nrelease")
	})
}
