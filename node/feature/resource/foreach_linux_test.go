package resource

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestForEachContinuesAfterAFailure(t *testing.T) {
	r := newUserRig(t)
	r.converges(ensureGroup, rigInputs{"forEach": []any{"a", rigInputs{"name": "b", "gid": "700"}}}, r.tree)
	r.wantRecord("group", "b", fieldID, "700")

	got := r.run(t.Context(), ensureGroup, rigInputs{"state": "absent", "forEach": []any{"root", "a"}})
	if got.State != fleet.Failed || !strings.HasPrefix(got.Reason, "item 1: ") || got.stdout != "changed: group a: remove\n" {
		t.Errorf("got %+v", got)
	}
}

func TestForEachChangesFilesTogether(t *testing.T) {
	r := newSiteRig(t, "")
	got := r.apply("file reload: app, forEach: []", "file path: @/plain", "file reload: app, content: one, forEach: [@/a, {path: @/b, content: two}]")
	if got.State != fleet.Success || strings.Count(got.stdout, ": create\n") != 3 {
		t.Errorf("got %+v", got)
	}
	r.want("etc/b", "-rw-r--r-- 0:0 two")
	r.wantCalls("reload")

	r.fails("rolled back", "file reload: app, content: new, forEach: [@/a, {path: @/b, content: bad}]")
	r.fails("share one template", `file path: @/a, template: true, forEach: [{content: '{{ param "/key" }}'}]`)
}

func TestPurgeSparesItems(t *testing.T) {
	r := newSiteRig(t, "touch src/own etc/extra")
	r.apply("file content: one, forEach: [@/a]", "tree path: @, source: src, purge: true")
	r.want("etc/a", "-rw-r--r-- 0:0 one")
	r.want("etc/extra", "absent")
}
