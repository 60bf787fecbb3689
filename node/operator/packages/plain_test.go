package packages

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"fleet/node/lib/testcheck"
)

func TestPlainArchive(t *testing.T) {
	folder := fstest.MapFS{"install.sh": {Mode: 0o644}, "bin/app": {Mode: 0o755}, ".git/config": {}}
	var first bytes.Buffer
	testcheck.NoError(t, writeArchive(&first, folder))

	z, err := zip.NewReader(bytes.NewReader(first.Bytes()), int64(first.Len()))
	testcheck.NoError(t, err)
	var files []string
	for _, f := range z.File {
		if f.Mode().IsRegular() {
			files = append(files, fmt.Sprintf("%s %o", f.Name, f.Mode()))
		}
	}
	if got := strings.Join(files, ", "); got != "bin/app 755, install.sh 644" {
		t.Errorf("the archive has %s", got)
	}

	folder["install.sh"] = &fstest.MapFile{Mode: 0o664, ModTime: time.Unix(1e9, 0)}
	var second bytes.Buffer
	testcheck.NoError(t, writeArchive(&second, folder))
	if !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Error("another checkout of the same files gives another archive")
	}

	folder["link"] = &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte("install.sh")}
	if err := writeArchive(io.Discard, folder); !strings.Contains(fmt.Sprint(err), "link is a link") {
		t.Errorf("with a symbolic link: %v", err)
	}
}
