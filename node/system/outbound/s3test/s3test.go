// Package s3test runs a real S3 server, rclone, for tests.
package s3test

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"fleet/node/system/process"
)

// The server has one bucket and checks signatures against these keys.
const (
	Bucket    = "bucket"
	AccessKey = "TESTACCESSKEY"
	SecretKey = "test/secret+key0123456789"
)

// Server stores objects as files.
type Server struct {
	Endpoint string // http://127.0.0.1:PORT
	Dir      string // directory that backs Bucket
}

var listening = regexp.MustCompile(`(http://127\.0\.0\.1:\d+)/`)

// Start runs a server until the test ends. It skips the test if rclone is not in PATH,
// unless FLEET_REQUIRE_TOOLS is set.
func Start(t testing.TB) *Server {
	t.Helper()
	return start(t, "--auth-key", AccessKey+","+SecretKey)
}

// StartPublic is like Start, but the server accepts anonymous requests.
func StartPublic(t testing.TB) *Server {
	t.Helper()
	return start(t)
}

func start(t testing.TB, flags ...string) *Server {
	t.Helper()
	rclone := findRclone(t)
	root := t.TempDir()
	log := filepath.Join(t.TempDir(), "log")
	s := &Server{Dir: filepath.Join(root, Bucket)}
	if err := os.Mkdir(s.Dir, 0o755); err != nil {
		t.Fatal(err)
	}

	args := []string{rclone, "serve", "s3", root, "--addr", "127.0.0.1:0", "--config", "", "--log-file", log}
	spec := process.Spec{Args: append(args, flags...), Dir: root, Env: []string{"HOME=" + filepath.Dir(log)}}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	var failure error
	go func() {
		defer close(done)
		_, failure = process.Run(ctx, spec)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})

	// rclone logs the port that it chose.
	for {
		text, _ := os.ReadFile(log) // missing until rclone has started
		if m := listening.FindSubmatch(text); m != nil {
			s.Endpoint = string(m[1])
			return s
		}
		select {
		case <-done:
			t.Fatalf("rclone exited: %v\n%s", failure, bytes.TrimSpace(text))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func findRclone(t testing.TB) string {
	t.Helper()
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if _, err := os.Stat(filepath.Join(dir, "rclone")); err == nil {
			return filepath.Join(dir, "rclone")
		}
	}
	if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
		t.Fatal("rclone is not in PATH")
	}
	t.Skip("rclone is not in PATH")
	return ""
}

// Put stores an object without a request. Call it before the first request: rclone caches
// directories, and deadlocks if that is turned off.
func (s *Server) Put(t testing.TB, key, content string) {
	t.Helper()
	name := filepath.Join(s.Dir, key)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Objects returns the content of all objects by key. One that is being uploaded may be incomplete.
func (s *Server) Objects(t testing.TB) map[string]string {
	t.Helper()
	objects := map[string]string{}
	files := os.DirFS(s.Dir)
	err := fs.WalkDir(files, ".", func(key string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := fs.ReadFile(files, key)
		if os.IsNotExist(err) { // a temporary file of an upload
			return nil
		}
		objects[key] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return objects
}
