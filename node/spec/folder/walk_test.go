package folder

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// linked builds prod/ and common/ with one parameter each, plus symbolic links.
func linked(t *testing.T, links map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, map[string]string{
		"prod/v1/app.yaml": "kind: parameters\nparameters: {/app: 1}\n", "common/ntp.yaml": "kind: parameters\nparameters: {/ntp: 2}\n",
	})
	for name, to := range links {
		if err := os.Symlink(filepath.FromSlash(to), filepath.Join(dir, name)); err != nil {
			t.Skip(err)
		}
	}
	return dir
}

func TestReadFollowsLinks(t *testing.T) {
	dir := linked(t, map[string]string{"prod/common": "../common", "prod/again": "common", "prod/current": "v1", "prod/.#lock": "nowhere", "live": "prod"})
	t.Chdir(filepath.Join(dir, "live"))
	for _, name := range []string{filepath.Join(dir, "prod"), filepath.Join(dir, "live"), "."} {
		if items, err := Read(name); err != nil || formatItems(items) != "Parameter /app=1\nParameter /ntp=2\n" {
			t.Errorf("%s: %q, %v", name, formatItems(items), err)
		}
	}
}

func TestReadRefusesBadLinks(t *testing.T) {
	for _, tt := range []struct {
		links map[string]string
		want  string
	}{
		{map[string]string{"prod/common": "../moved"}, "common: broken symbolic link"},
		{map[string]string{"prod/a.yaml": "moved.yaml"}, "a.yaml: broken symbolic link"},
		{map[string]string{"prod/self": "self"}, "self: broken symbolic link"},
		{map[string]string{"prod/v1/up": ".."}, "up: symbolic link loop"},
		{map[string]string{"prod/top": ".."}, "top: symbolic link loop"},
		{map[string]string{"prod/common": "../common", "common/back": "../prod"}, "back: symbolic link loop"},
	} {
		if _, err := Open(filepath.Join(linked(t, tt.links), "prod")); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v, want %q", tt.links, err, tt.want)
		}
	}
}

func TestWriteThroughLinks(t *testing.T) {
	for link, to := range map[string]string{"prod/common": "../common", "prod/ntp.yaml": "../common/ntp.yaml"} {
		dir := linked(t, map[string]string{link: to})
		f, err := Open(filepath.Join(dir, "prod"))
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range f.Items {
			if f.Shared(item) != (item.Name == "/ntp") {
				t.Errorf("%s: Shared(%s) = %v", link, item.Name, f.Shared(item))
			}
		}
		if _, err := f.Write([]*Item{{Type: Parameter, Name: "/ntp", Content: []byte("3")}}, nil); err != nil {
			t.Fatal(err)
		}
		if items, err := Read(filepath.Join(dir, "common")); err != nil || formatItems(items) != "Parameter /ntp=3\n" {
			t.Errorf("%s: the target has %q, %v", link, formatItems(items), err)
		}
	}
}

func TestLargeFolderIsRejectedUnread(t *testing.T) {
	dir := t.TempDir()
	for i := range MaxFolder/MaxFile + 1 {
		path := filepath.Join(dir, fmt.Sprint(i, ".yaml"))
		testcheck.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, MaxFile)))
	}

	if _, err := Read(dir); err == nil || !strings.HasSuffix(err.Error(), "exceed 128 MiB") {
		t.Errorf("got %.200v, want only the limit", err)
	}
}
