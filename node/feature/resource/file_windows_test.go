package resource

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/windows"

	"fleet/node/document"
)

func securityOf(path string) string {
	sd, err := windows.GetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION|windows.DACL_SECURITY_INFORMATION)
	if err != nil {
		return err.Error()
	}
	return sd.String()
}

func treeOf(dir string) func() string {
	return func() (tree string) {
		filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
			content, _ := os.ReadFile(path)
			tree += fmt.Sprintf("%s=%q %s\n", filepath.Base(path), content, securityOf(path))
			return nil
		})
		return tree
	}
}

func TestWindowsFile(t *testing.T) {
	r, dir := newRig(t), t.TempDir()
	tree, path := treeOf(dir), dir+`\a\b c\ü.conf`
	r.refuses(ensureFile, rigInputs{"path": path}, "does not exist", tree)
	r.converges(ensureFile, rigInputs{"path": dir + "/a/b c/", "state": "directory"}, tree)
	for _, content := range []string{"one\r\ntwo\n", "one", ""} {
		r.converges(ensureFile, rigInputs{"path": path, "content": content}, tree)
		if got, err := os.ReadFile(path); string(got) != content || err != nil {
			t.Errorf("got %q, %v; want %q", got, err, content)
		}
	}
	for _, c := range [][3]string{
		{"owner", "root", "not supported"}, {"group", "root", "not supported"}, {"mode", "0644", "not supported"},
		{"target", "x", "not supported"}, {"validate", "x %s", "not supported"},
		{"path", path[2:], "on a drive"}, {"path", path + ":stream", "on a drive"}, {"path", path + ".", "on a drive"},
		{"path", dir + `\a\..\x`, "on a drive"}, {"path", dir + `\NUL`, "on a drive"},
		{"path", dir, "is a directory"}, {"path", path + `\x`, "not a directory"},
	} {
		inputs := rigInputs{"path": path, "content": "x"}
		inputs[c[0]] = c[1]
		r.refuses(ensureFile, inputs, c[2], tree)
	}
	open, err := os.Open(path)
	r.must(err)
	r.refuses(ensureFile, rigInputs{"path": path, "content": "x"}, "must not be open", tree)
	open.Close()
	r.refuses(ensureFile, rigInputs{"path": filepath.Dir(path), "state": "absent"}, "b c", tree)
	r.converges(ensureFile, rigInputs{"path": path, "state": "absent", "mode": "0644"}, tree)
	r.converges(ensureFile, rigInputs{"path": filepath.Dir(path), "state": "absent"}, tree)
}

// Wine keeps only what mode bits can express, which includes access for Everyone (WD).
func TestWindowsFileACL(t *testing.T) {
	r, dir := newRig(t), t.TempDir()
	r.secrets["/key"] = "s3cret"
	secret, tree, path := document.SecretMark("/key", 1), treeOf(dir), dir+`\f`
	share := func(path string) string {
		sd, _ := windows.SecurityDescriptorFromString("D:P(A;OICI;FA;;;WD)")
		acl, _, _ := sd.DACL()
		r.must(windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION|windows.PROTECTED_DACL_SECURITY_INFORMATION, nil, nil, acl, nil))
		return securityOf(path)
	}
	r.must(os.WriteFile(path, nil, 0o600))
	before := share(path)
	r.converges(ensureFile, rigInputs{"path": path, "content": "public"}, tree)
	if after := securityOf(path); after != before || !strings.Contains(after, ";WD)") {
		t.Errorf("the ACL changed from %s to %s", before, after)
	}
	for _, c := range []rigInputs{
		{"mode": "0600"}, {"content": secret}, {"content": secret}, {"path": dir + `\new`, "content": secret},
		{"path": dir + `\sub`, "state": "directory", "mode": "0700"}, {"path": dir, "state": "directory", "mode": "0700"},
	} {
		share(path)
		inputs := rigInputs{"path": path}
		maps.Copy(inputs, c)
		r.converges(ensureFile, inputs, tree)
		if got := securityOf(inputs["path"].(string)); strings.Contains(got, ";WD)") || !strings.Contains(got, ";SY)") {
			t.Errorf("%v: the ACL is %s", inputs, got)
		}
		share(dir) // only after the first case: Wine merges the directory's entries even into a protected ACL
	}
	r.must(os.Link(path, dir+`\link`))
	r.refuses(ensureFile, rigInputs{"path": path, "mode": "0600"}, "hard links", tree)
}

func TestWindowsFileJunction(t *testing.T) {
	if underWine() {
		t.Skip("Wine has no junctions")
	}
	r, link, target := newRig(t), t.TempDir()+`\link`, t.TempDir()
	r.must(exec.Command("cmd", "/c", "mklink", "/J", link, target).Run())
	r.refuses(ensureFile, rigInputs{"path": link + `\f`, "content": "x"}, "reparse point", treeOf(target))
	r.refuses(ensureFile, rigInputs{"path": link, "state": "directory", "mode": "0700"}, "reparse point", treeOf(target))
	r.reports(ensureFile, rigInputs{"path": link, "state": "absent"}, "remove")
	_, err := os.Stat(target)
	r.must(err)
}
