package safelink

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

func TestResolve(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	const layout = "umask 022; mkdir d t t/sub; touch t/f; ln -s ../t/f d/l; "
	const users = "chown -hR 71 d t; "
	for name, c := range map[string]struct {
		setup, path string
		want        string
		err         error
	}{
		"no link":                   {path: "t/f", want: "t/f"},
		"missing":                   {path: "t/a/b", want: "t/a/b"},
		"below a file":              {path: "d/l/x", want: "t/f/x"},
		"root's link":               {path: "d/l", want: "t/f"},
		"absolute chain":            {setup: "ln -s $PWD/d/l m", path: "m", want: "t/f"},
		"parent of a link's target": {setup: "ln -s t/sub s; ln -s s/../f m", path: "m", want: "t/f"},
		"root's dangling link":      {setup: "rm t/f", path: "d/l", want: "t/f"},
		"root's link in /tmp":       {setup: "chmod 1777 d", path: "d/l", want: "t/f"},
		"the owner's link":          {setup: users, path: "d/l", want: "t/f"},
		"the owner's directory":     {setup: "ln -s ../t/ d/dir; " + users, path: "d/dir/new", want: "t/new"},
		"a private group":           {setup: "chown -hR daemon:daemon d t; chmod 775 d", path: "d/l", want: "t/f"},

		"to root's file":            {setup: "chown -h 71 d/l", path: "d/l", err: ErrUnsafe},
		"to a third user's file":    {setup: users + "chown 72 t/f", path: "d/l", err: ErrUnsafe},
		"in a user's directory":     {setup: "chown 71 d", path: "d/l", err: ErrUnsafe},
		"a user's dangling link":    {setup: users + "rm t/f", path: "d/l", err: ErrUnsafe},
		"through the user's second": {setup: "rm t/f; touch secret; ln -s ../secret t/f; " + users, path: "d/l", err: ErrUnsafe},
		"a shared group":            {setup: users + "chmod 775 d", path: "d/l", err: ErrUnsafe},
		"a world-writable one":      {setup: "chmod 777 d", path: "d/l", err: ErrUnsafe},
		"planted in /tmp":           {setup: "chmod 1777 d; chown -h 71 d/l t/f", path: "d/l", err: ErrUnsafe},
		"a loop":                    {setup: "ln -s m m", path: "m", err: syscall.ELOOP},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			setup := exec.Command("sh", "-ec", layout+c.setup)
			setup.Dir = dir
			if out, err := setup.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}

			got, err := Resolve(filepath.Join(dir, c.path))

			if !errors.Is(err, c.err) || (err == nil && got != filepath.Join(dir, c.want)) {
				t.Errorf("got %q and %v, want %q and %v", got, err, c.want, c.err)
			}
		})
	}
}
