package resource

import (
	"os/exec"
	"testing"
)

func TestFileWritesThroughLinks(t *testing.T) {
	const deployment = `mkdir -p app/releases/1 app/shared; printf old >app/shared/env; chmod 600 app/shared/env
		ln -s releases/1 app/current; ln -s ../../shared/env app/releases/1/env; `
	for setup, want := range map[string]string{
		"":                  "-rw------- 0:0 new",
		"chown -hR 71 app":  "-rw------- 71:0 new",
		"rm app/shared/env": "-rw-r--r-- 0:0 new",
	} {
		r := newFileRig(t)
		r.sh(deployment + setup)
		link := r.describe("app/releases/1/env")

		r.converges(ensureFile, rigInputs{"path": r.path("app/current/env"), "content": "new"}, r.tree)

		r.want("app/shared/env", want)
		r.want("app/releases/1/env", link)
	}
}

func TestFileExplainsImmutableFile(t *testing.T) {
	r := newFileRig(t)
	r.sh("echo old >f")
	if err := exec.Command("chattr", "+i", r.path("f")).Run(); err != nil {
		t.Skipf("cannot set the attribute: %v", err)
	}
	defer r.sh("chattr -i f")

	for _, inputs := range []rigInputs{{"content": "new"}, {"mode": "600"}, {"state": "absent"}} {
		inputs, _ := r.at(inputs)
		r.refuses(ensureFile, inputs, "is immutable; to allow changes, run: chattr -i "+r.path("f"), r.tree)
	}
}
