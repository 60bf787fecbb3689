package folder

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

func TestImportAWS(t *testing.T) {
	const (
		noMetadata = "no descriptions, patterns or policies"
		noAccess   = "labels, tags and IAM permissions"
	)
	for name, tt := range map[string]struct {
		text, want     string
		left, warnings []string
	}{
		"first page": {`{"Parameters":[{"Name":"/n/a","Type":"String","Value":"1","Version":7}],"NextToken":"abc"}`, "Parameter /n/a=1\n", nil,
			[]string{"the export is truncated", "versions restart at 1, and earlier values are not imported: /n/a (version 7)", noMetadata, noAccess}},
		"empty first page": {`{"Parameters": [], "NextToken": "abc"}`, "", nil, []string{"the export is truncated"}},
		"last page":        {`{"Parameters": [], "NextToken": null}`, "", nil, nil},
		"failed export":    {"\n", "", nil, []string{"- is empty"}},
		"queried list":     {`[{"Name":"/n/a","Value":"1"}]`, "Parameter /n/a=1\n", nil, []string{"has no Type", noMetadata, noAccess}},
		"queried ciphertext": {`[{"Name":"/n/a","Value":"` + kmsBlob + `"}]`, "", []string{"/n/a is a SecureString"},
			[]string{noMetadata, noAccess}},
		"queried secret": {`{"Name": "/s", "Type": "SecureString", "Value": "hunter2"}`, "", []string{"/s is a SecureString"}, []string{noMetadata, noAccess}},
		"get-parameters": {`{"Parameters": [{"Name": "flat", "Type": "String", "Value": "1"},
			{"Name": "arn:aws:ssm:eu-north-1:111122223333:parameter/shared/a", "Type": "String", "Value": "2"}], "InvalidParameters": ["/typo"]}`,
			"Parameter /shared/a=2\nParameter flat=1\n", []string{"AWS did not find /typo"}, []string{noMetadata, noAccess}},
		"patterns of Java": {`[{"Name": "/a", "Type": "String", "Value": "x1", "Description": "d", "AllowedPattern": "^(?=.*\\d).+$"},
			{"Name": "/b", "Type": "String", "Value": "a", "AllowedPattern": "^[a-z&&[^b]]$"}]`,
			"Parameter /a=x1 Description=d\nParameter /b=a\n", []string{"of /a: RE2 does not support", "of /b: the value does not match"}, []string{noAccess}},
		"history": {`{"Parameters": [
			{"Name": "/a", "Type": "StringList", "Value": "1,2", "Version": 1, "AllowedPattern": ".", "Description": "old", "Labels": ["prod"]},
			{"Name": "/a", "Type": "String", "Value": "3", "Version": 2, "Description": "new", "KeyId": "alias/ours", "Policies": [{"PolicyType": "Expiration"}]}]}`,
			"Parameter /a=3 Description=new\n", []string{"the label prod on version 1 of /a", "the Expiration policy of /a", "the KMS key of /a"},
			[]string{"versions restart at 1", noAccess}},
		"other keys": {`{"parameters": [{"name": "/a", "type": "String", "value": "1"}], "region": "eu"}`, "Parameter /a=1\n",
			[]string{`the key "region"`}, []string{noMetadata, noAccess}},
		"tags":           {`{"TagList": [{"Key": "team", "Value": "web"}]}`, "", []string{"the tag team"}, nil},
		"list-documents": {`{"DocumentIdentifiers": [{"Name": "rotate"}]}`, "", []string{"the content of the document rotate"}, nil},
		"attachments": {`{"Name": "rotate", "Content": "{}", "DocumentVersion": "3", "AttachmentsContent": [{"Name": "a.zip"}]}`,
			"Document rotate={}\n", []string{"the attachment a.zip of rotate"}, []string{"rotate (version 3)"}},
	} {
		t.Run(name, func(t *testing.T) {
			im := &Import{}
			im.File("-", []byte(tt.text))
			if got := formatItems(im.Items()); got != tt.want || len(im.Failed) > 0 {
				t.Errorf("imported %q, %v; want %q", got, im.Failed, tt.want)
			}
			wantNotes(t, im.Left, tt.left...)
			wantNotes(t, im.Warnings, tt.warnings...)
		})
	}
}

// kmsBlob has the header of a KMS ciphertext blob.
var kmsBlob = base64.StdEncoding.EncodeToString(append([]byte{1, 2, 2, 0, 0x78}, make([]byte, 140)...))

func TestImportDetectsCiphertext(t *testing.T) {
	advanced := base64.StdEncoding.EncodeToString([]byte("\x01\x80\x03\x78" + strings.Repeat("i", 16) + "\x00\x00\x00\x01\x00\x07aws-kms\x00"))
	secret := func(name, value string) string {
		return fmt.Sprintf(`{"Name": %q, "Type": "SecureString", "Value": %q}`, name, value)
	}
	for _, value := range []string{kmsBlob, advanced, "sealed:" + strings.Repeat("0", 64)} {
		im := &Import{WithSecrets: true}
		im.File("-", []byte("["+secret("/a", value)+"]"))
		if im.Items(); len(im.Secrets) > 0 || len(im.Failed) != 1 || !strings.Contains(im.Failed[0].Error(), "--with-decryption") {
			t.Errorf("%.20s: secrets %q, failed %v", value, formatItems(im.Secrets), im.Failed)
		}
	}
	im := &Import{WithSecrets: true}
	im.File("-", []byte("["+secret("/a", kmsBlob)+","+secret("/b", "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=")+"]"))
	if im.Items(); len(im.Secrets) != 1 || im.Secrets[0].Name != "/b" || len(im.Failed) > 0 {
		t.Errorf("a decrypted export: secrets %q, failed %v", formatItems(im.Secrets), im.Failed)
	}
	wantNotes(t, im.Left, "the value of /a is KMS ciphertext")
}
