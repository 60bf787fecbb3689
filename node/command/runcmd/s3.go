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

	saver := &s3Saver{task: t, destination: to, writer: &spaceCheckWriter{space: t.Space}}
	err = outbound.FetchS3(ctx, request, saver.save)
	return saver.lastName, err
}

// s3Saver writes the objects of one download to files.
type s3Saver struct {
	task        *Task
	destination string            // a path within task.Dir
	writer      *spaceCheckWriter // shared, so that many small objects also trigger the check for a full disk

	lastName    string // the base name of the last object that was not skipped
	warnedOfGit bool
}

func (s *s3Saver) save(file outbound.S3File) error {
	dir := s.task.Dir

	// placeScript later puts the files in their final directory, where a .git path could overwrite
	// an existing Git repository.
	components := strings.Split(strings.ToLower(file.Path), "/")
	if slices.Contains(components, ".git") {
		if !s.warnedOfGit {
			fmt.Fprintln(s.task.Stderr, "skipping the objects in .git")
			s.warnedOfGit = true
		}
		return dir.MkdirAll(s.destination, 0o755) // it must exist even if all objects are skipped
	}

	s.lastName = path.Base(file.Key)
	if strings.Trim(s.lastName, ".") == "" { // a key can end in "." or "..", which cannot name a file
		s.lastName = "download"
	}

	target := path.Join(s.destination, file.Path) // Path is empty if the download is a single object
	if err := dir.MkdirAll(path.Dir(target), 0o755); err != nil {
		return err
	}
	f, err := dir.OpenFile(target, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	s.writer.to = f
	return errors.Join(file.Fetch(s.writer), f.Close())
}
