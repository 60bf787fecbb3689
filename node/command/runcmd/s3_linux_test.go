package runcmd

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/outbound/s3test"
)

func TestDownloadFromS3(t *testing.T) {
	t.Parallel()
	server, public := s3test.Start(t), s3test.StartPublic(t)
	const script = "#!/bin/sh\necho s3 \"$@\"\n"
	server.Put(t, "app/run.sh", script)
	server.Put(t, "app/conf/a b+ü%.txt", "odd\n")
	server.Put(t, "app/.git/config", "from the bucket")
	server.Put(t, "app2/other", "")
	server.Put(t, "large", strings.Repeat("x", 3<<20))
	server.Put(t, "greet.json", `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["echo hello"]}}]}`)
	public.Put(t, "run.sh", script)

	checkout, linked, outside := t.TempDir(), t.TempDir(), t.TempDir()
	testcheck.NoError(t, os.Mkdir(checkout+"/.git", 0o755))
	testcheck.NoError(t, os.WriteFile(checkout+"/.git/config", []byte("mine\n"), 0o644))
	testcheck.NoError(t, os.Symlink(outside, filepath.Join(linked, "conf")))
	t.Cleanup(func() {
		if entries, _ := os.ReadDir(outside); len(entries) > 0 {
			t.Errorf("a download wrote %v through a link", entries)
		}
	})
	digest := fleet.Sum([]byte(script)).String()
	for _, test := range []struct {
		name, path, line, dir, document, secret string
		info                                    in
		state                                   fleet.InvocationState
		want                                    string
	}{
		{name: "file", path: "s3://bucket/app/run.sh", line: "run.sh 1", want: "s3 1\n"},
		{name: "large file", path: "s3://bucket/large", line: "wc -c <large", want: "3145728\n"},
		{name: "folder", path: "s3://bucket/app/", line: "run.sh; cat conf/*; ls -A", want: "s3\nodd\nconf\nrun.sh\n"},
		{name: "folder without a slash", path: " s3://bucket/app ", line: "ls -A", want: "\nconf\nrun.sh\n"},
		{name: "literal key", path: "s3://bucket/app/conf/a b+ü%.txt", line: "cat 'a b+ü%.txt'", want: "odd\n"},
		{name: "path-style URL", path: server.Endpoint + "/bucket/app/conf/a+b%2B%C3%BC%25.txt", info: in{"endpoint": nil}, line: "cat 'a b+ü%.txt'", want: "odd\n"},
		{name: "AWS URL with an endpoint", path: "https://bucket.s3.eu-west-1.amazonaws.com/app/run.sh", line: "run.sh", want: "s3\n"},
		{name: "anonymous", path: "s3://bucket/run.sh", info: in{"endpoint": public.Endpoint, "accessKey": nil, "secretKey": nil}, line: "run.sh", want: "s3\n"},
		{name: "digest", path: "s3://bucket/app/run.sh", info: in{"sha256": digest, "allowInsecureDownload": nil}, line: "run.sh", want: "s3\n"},
		{name: "secret with a line feed", path: "s3://bucket/app/run.sh", secret: s3test.SecretKey + "\n", line: "run.sh; env | grep -c 'secret[+]key'; true", want: "s3\n0\n"},
		{name: "repository in the destination", path: "s3://bucket/app/", dir: checkout, line: "cat .git/config", want: "mine\n"},
		{name: "document", document: "AWS-RunDocument", path: "s3://bucket/greet.json", want: "hello\n"},
		{name: "link in the destination", path: "s3://bucket/app/", dir: linked, state: fleet.Failed, want: "is a symbolic link"},
		{name: "wrong digest", path: "s3://bucket/large", info: in{"sha256": digest}, state: fleet.Failed, want: "does not match sha256"},
		{name: "null digest", path: "s3://bucket/large", info: in{"SHA256": nil}, state: fleet.Failed, want: "64 hex digits"},
		{name: "digest of a folder", path: "s3://bucket/app/", info: in{"sha256": digest}, state: fleet.Failed, want: "is a folder"},
		{name: "plain HTTP", path: "s3://bucket/large", info: in{"allowInsecureDownload": nil}, state: fleet.Failed, want: "plain HTTP"},
		{name: "missing object", path: "s3://bucket/ap", state: fleet.Failed, want: "NoSuchKey"},
		{name: "empty folder", path: "s3://bucket/ap/", state: fleet.Failed, want: "no objects"},
		{name: "wrong secret", path: "s3://bucket/large", secret: "wrong one", state: fleet.Failed, want: "SignatureDoesNotMatch"},
		{name: "no keys", path: "s3://bucket/large", info: in{"accessKey": nil, "secretKey": nil}, state: fleet.Failed, want: "anonymous"},
		{name: "no grant", path: "s3://bucket/large", info: in{"secretKey": "{{ssm-secure:/other}}"}, state: fleet.Failed, want: "no grant for /other"},
		{name: "misspelled key", path: "s3://bucket/large", info: in{"sha-256": digest}, state: fleet.Undeliverable, want: "unknown key"},
		{name: "no path", state: fleet.Undeliverable, want: "path is required"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			info := in{
				"path": test.path, "endpoint": server.Endpoint, "allowInsecureDownload": true,
				"accessKey": s3test.AccessKey, "secretKey": "{{ssm-secure:/secret}}",
			}
			maps.Copy(info, test.info)
			given := in{"sourceType": "S3", "sourceInfo": info}
			if test.document == "" {
				given["commandLine"], given["workingDirectory"] = test.line, test.dir
			}
			state, output := sendDocument(t, cmp.Or(test.document, "AWS-RunRemoteScript"), cmp.Or(test.secret, s3test.SecretKey), given)
			if state != cmp.Or(test.state, fleet.Success) || !strings.Contains(output, test.want) || strings.Contains(output, s3test.SecretKey) {
				t.Errorf("got %v, %q, want %q", state, output, test.want)
			}
		})
	}
	t.Run("aws:downloadContent", func(t *testing.T) {
		to := t.TempDir() + "/renamed"
		state, output := sendDocument(t, fmt.Sprintf(`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:downloadContent","name":"a","inputs":{
			"sourceType":"S3","sourceInfo":{"path":"%s/bucket/run.sh","sha256":%q},"destinationPath":%q}}]}`, public.Endpoint, digest, to), "", nil)
		if got, _ := os.ReadFile(to); state != fleet.Success || string(got) != script {
			t.Errorf("got %v, %q and the file %q", state, output, got)
		}
	})
}
