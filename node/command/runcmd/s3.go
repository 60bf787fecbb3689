package runcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/lib/rmtree"
	"fleet/node/system/outbound"
)

// fetchS3 downloads an object or folder to the path to, within the command's directory. It
// returns the object's own name.
func fetchS3(ctx context.Context, t *Task, in document.Source, to string) (name string, err error) {
	keys, _, err := document.OpenSecrets([]string{in.Info["accessKey"], in.Info["secretKey"]}, func(name string, version uint32) (string, error) {
		return t.secret(ctx, name, version)
	})
	if err != nil {
		return "", err
	}
	if err := rmtree.In(t.Dir, to); err != nil { // the step may run again after a restart
		return "", err
	}
	request := outbound.S3Request{
		S3Config: outbound.S3Config{Location: in.Info["path"], Endpoint: in.Info["endpoint"], Region: in.Info["region"], AccessKey: keys[0], SecretKey: keys[1]},
		SHA256:   in.Info["sha256"], Insecure: strings.EqualFold(in.Info["allowInsecureDownload"], "true"),
	}
	w, warned := &spaceCheckWriter{space: t.Space}, false
	err = outbound.FetchS3(ctx, request, func(file outbound.S3File) error {
		target := path.Join(to, file.Path)
		// Exclude .git paths, with which placeScript would overwrite a Git repository in the destination.
		if slices.Contains(strings.Split(strings.ToLower(file.Path), "/"), ".git") {
			if !warned {
				fmt.Fprintln(t.Stderr, "skipping the objects in .git")
			}
			warned = true
			return t.Dir.MkdirAll(to, 0o755)
		}
		if name = path.Base(file.Key); strings.Trim(name, ".") == "" {
			name = "download"
		}
		if err := t.Dir.MkdirAll(path.Dir(target), 0o755); err != nil {
			return err
		}
		f, err := t.Dir.OpenFile(target, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		w.to = f
		return errors.Join(file.Fetch(w), f.Close())
	})
	return name, err
}
