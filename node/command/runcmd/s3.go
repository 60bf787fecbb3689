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
	accessKey, secretKey, err := openCredentials(ctx, t, in.Info["accessKey"], in.Info["secretKey"])
	if err != nil {
		return "", err
	}
	if err := rmtree.In(t.Dir, to); err != nil { // the step may run again after a restart
		return "", err
	}

	request := outbound.S3Request{
		S3Config: outbound.S3Config{
			Location:  in.Info["path"],
			Endpoint:  in.Info["endpoint"],
			Region:    in.Info["region"],
			AccessKey: accessKey,
			SecretKey: secretKey,
		},
		SHA256:   in.Info["sha256"],
		Insecure: strings.EqualFold(in.Info["allowInsecureDownload"], "true"),
	}

	w := &spaceCheckWriter{space: t.Space} // shared, so that many small objects also trigger the check
	warned := false
	err = outbound.FetchS3(ctx, request, func(file outbound.S3File) error {
		// Exclude .git paths, with which placeScript would overwrite a Git repository in the destination.
		if slices.Contains(strings.Split(strings.ToLower(file.Path), "/"), ".git") {
			if !warned {
				fmt.Fprintln(t.Stderr, "skipping the objects in .git")
			}
			warned = true
			return t.Dir.MkdirAll(to, 0o755)
		}

		name = path.Base(file.Key)
		if strings.Trim(name, ".") == "" {
			name = "download"
		}

		target := path.Join(to, file.Path)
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
