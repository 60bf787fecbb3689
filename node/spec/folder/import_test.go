package folder

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// wantNotes checks that each of want is part of a note, that there are no other notes,
// and that each has a next step and shows no secret.
func wantNotes(t *testing.T, notes []Note, want ...string) {
	t.Helper()
	for _, text := range want {
		if !slices.ContainsFunc(notes, func(n Note) bool { return strings.Contains(n.Text, text) }) {
			t.Errorf("notes %q, want one with %q", notes, text)
		}
	}
	if len(notes) != len(want) {
		t.Errorf("notes %q, want %d", notes, len(want))
	}
	for _, n := range notes {
		if n.Next == "" || strings.Contains(n.Text, "hunter2") {
			t.Errorf("note %q has no next step, or shows a secret", n)
		}
	}
}

func TestImport(t *testing.T) {
	const byPath = `{"Parameters": [
		{"Name": "/app/db/url", "Type": "String", "Value": "postgres://db1/app", "Version": 3, "LastModifiedDate": 1700000000.1, "ARN": "arn:x", "DataType": "text"},
		{"Name": "/app/hosts", "Type": "StringList", "Value": "web1,web2", "Version": 1},
		{"Name": "/app/password", "Type": "SecureString", "Value": "hunter2", "Version": 1},
		{"Name": "/app/ami", "Type": "String", "Value": "ami-1", "Version": 1, "DataType": "aws:ec2:image"}]}`
	for name, tt := range map[string]struct {
		files map[string]string
		want  string
		left  []string
	}{
		"get-parameters-by-path": {map[string]string{"out.json": byPath},
			"Parameter /app/ami=ami-1\nParameter /app/db/url=postgres://db1/app\nParameter /app/hosts=web1,web2 Type=StringList\n",
			[]string{"/app/password is a SecureString", "/app/ami has the data type aws:ec2:image"}},
		"with describe-parameters": {map[string]string{
			"a.json": `{"Parameters": [{"Name": "/app/mode", "Type": "String", "Description": "how", "AllowedPattern": "a|b", "Version": 2}, {"Name": "/x", "Type": "String"}]}`,
			"b.json": `{"Parameters": [{"Name": "/app/mode", "Type": "String", "Value": "a", "Version": 2}]}`},
			"Parameter /app/mode=a Description=how AllowedPattern=a|b\n", []string{"/x has no value in this file"}},
		"get-parameter-history": {map[string]string{"h.json": `{"Parameters": [{"Name": "/a", "Type": "String", "Value": "old", "Version": 9}, {"Name": "/a", "Type": "String", "Value": "new", "Version": 10}]}`},
			"Parameter /a=new\n", nil},
		"YAML of the CLI": {map[string]string{"-": "Parameters:\n- ARN: arn:x\n  Name: /a\n  Type: String\n  Value: '1.10'\n  Version: 1\n"}, "Parameter /a=1.10\n", nil},
		"get-document": {map[string]string{"d.json": `{"Name": "rotate", "DocumentVersion": "1", "Status": "Active", "Content": "schemaVersion: '2.2'\n", "DocumentType": "Command", "DocumentFormat": "YAML"}`,
			"e.json": `{"Document": {"Name": "other", "Hash": "x"}}`, "f.json": `{"Name": "flow", "Content": "{}", "DocumentType": "Session"}`,
			"g.json": `{"Name": "drain", "Content": "schemaVersion: 0.3", "DocumentType": "Automation"}`},
			"Document rotate=schemaVersion: '2.2'\n\nRunbook drain=schemaVersion: 0.3\n", []string{"describe-document has no content", "flow has the document type Session"}},
		".env": {map[string]string{"prod.env": "# ours\nexport DB_URL=\"postgres://db1/app?a=b\"\r\nMODE='fast one'\nEMPTY=\n"},
			"Parameter /app/DB_URL=postgres://db1/app?a=b\nParameter /app/MODE=fast one\n", []string{"/app/EMPTY: missing value"}},
		"JSON": {map[string]string{"c.json": `{"db": {"port": 5432, "tls": true, "none": null}, "hosts": ["a", "b"], "bad name": 1, "deep": [{"x": 1}]}`},
			"Parameter /app/db/port=5432\nParameter /app/db/tls=true\nParameter /app/hosts=a,b Type=StringList\n",
			[]string{"/app/db/none: missing value", `"/app/bad name" is not a valid name`, "/app/deep: list element 1 is an object"}},
		"YAML": {map[string]string{"c.yaml": "db:\n  version: 1.10\n  zip: 0123\n"}, "Parameter /app/db/version=1.10\nParameter /app/db/zip=0123\n", nil},
		"CSV of a spreadsheet": {map[string]string{"c.csv": "\xEF\xBB\xBFOur parameters;;\r\n;;\r\nName ;Value;Type\r\n/a;1,5;String \r\n;;\r\nhosts;x,y;stringlist\r\n/s;geheim;SecureString\r\n;7;\r\n"},
			"Parameter /a=1,5\nParameter /app/hosts=x,y Type=StringList\n", []string{"/s is a SecureString", "line 8: the row has no name"}},
		"CSV on standard input":          {map[string]string{"-": "key,value\na,\"two\nlines\"\n"}, "Parameter /app/a=two\nlines\n", nil},
		"CSV with spaces, from a Mac":    {map[string]string{"c.csv": "name, value\r/a, x y\r"}, "Parameter /a=x y\n", nil},
		"env with a Mac's line ends":     {map[string]string{"a.env": "A=1\rB=2\r"}, "Parameter /app/A=1\nParameter /app/B=2\n", nil},
		"TSV with an empty cell":         {map[string]string{"c.tsv": "name\tdescription\tvalue\n/a\t\t1\n"}, "Parameter /a=1\n", nil},
		"CSV with an unquoted comma":     {map[string]string{"c.csv": "name,value\n/a,web1,web2\n/b,1,\n"}, "Parameter /b=1\n", []string{"line 2: /a: the row has more cells"}},
		"CSV of Excel on standard input": {map[string]string{"-": "sep=;\nname;value\n/a;1\n"}, "Parameter /a=1\n", nil},
		"env that is also YAML":          {map[string]string{"-": "export A='x: y'\n"}, "Parameter /app/A=x: y\n", nil},
		"encrypted values": {map[string]string{"a.yml": "a: 1\nb: |\n  $ANSIBLE_VAULT;1.1;AES256\n  6162\nc: ENC[AES256_GCM,data:eA==,type:str]\n"},
			"Parameter /app/a=1\n", []string{"/app/b is still encrypted", "/app/c is still encrypted"}},
		"env on standard input": {map[string]string{"-": "A=1\n"}, "Parameter /app/A=1\n", nil},
	} {
		t.Run(name, func(t *testing.T) {
			im := &Import{Prefix: "/app/"}
			for file, text := range tt.files {
				im.File(file, []byte(text))
			}
			if got := formatItems(im.Items()); got != tt.want || len(im.Failed) > 0 {
				t.Errorf("imported\n%s\nwant\n%s\nfailed: %v", got, tt.want, im.Failed)
			}
			wantNotes(t, im.Left, tt.left...)
		})
	}
}

func TestImportRefuses(t *testing.T) {
	for name, tt := range map[string]struct{ file, text, want string }{
		"no header":        {"a.csv", "/a,1\n/b,2\n", "no header row with the columns name and value"},
		"prose":            {"-", "Dear all,\nhere it is.\n", "unrecognized format"},
		"an env that ends": {"a.env", "PASSWORD 'secret\n", "line 1: expected NAME=VALUE"},
		"YAML with a tab":  {"a.yaml", "app:\n\tport: 80\n\tsecret: x\n", "line 2 begins with a tab"},
		"broken JSON":      {"a.json", `{"a": `, "YAML"},
		"two values":       {"a.csv", "name,value\n/a,1\n/a,2\n", "/a has a different value in a.csv"},
		"a code page":      {"a.env", "A=\xE4\n", "line 1 is not UTF-8"},
	} {
		im := &Import{}
		im.File(tt.file, []byte(tt.text))
		if len(im.Failed) != 1 || !strings.Contains(im.Failed[0].Error(), tt.want) || strings.Contains(im.Failed[0].Error(), "secret") {
			t.Errorf("%s: %v, want one with %q", name, im.Failed, tt.want)
		}
	}
}

func TestImportKeepsWhatTheFolderHas(t *testing.T) {
	existing := []*Item{{Type: Parameter, Name: "/a", Content: []byte("x,y"), Attributes: map[string]string{
		AttributeType: stringList, AttributeDescription: "ours", AttributePattern: "^[a-z,]+$",
	}}}
	for text, want := range map[string]string{
		"a=z\n": "z Type=StringList Description=ours AllowedPattern=^[a-z,]+$",
		`[{"Name": "/a", "Type": "String", "Value": "z", "Version": 2}]`:                "z Description=ours AllowedPattern=^[a-z,]+$",
		`[{"Name": "/a", "Type": "StringList", "Description": "theirs", "Version": 2}]`: "x,y Type=StringList Description=theirs AllowedPattern=^[a-z,]+$",
		`[{"Name": "/a", "Type": "String", "Value": "z", "AllowedPattern": "(?=z)"}]`:   "z Description=ours AllowedPattern=^[a-z,]+$",
	} {
		im := &Import{Existing: existing}
		im.File("-", []byte(text))
		if got := formatItems(im.Items()); got != "Parameter /a="+want+"\n" {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestImportSecrets(t *testing.T) {
	im := &Import{Prefix: "/app", WithSecrets: true, AsSecret: []string{"*_PASSWORD", "/app/key"}}
	im.File("a.env", []byte("DB_PASSWORD=hunter2\nkey=k\nPORT=80\n"))
	im.File("b.csv", []byte("name,value,type,description\ntoken,t,securestring,for CI\n"))
	im.File("values.json", []byte(`[{"Name": "flat", "Value": "f"}]`))
	im.File("types.json", []byte(`[{"Name": "/app/flat", "Type": "SecureString"}]`))
	if got := formatItems(im.Items()); got != "Parameter /app/PORT=80\n" || len(im.Failed) > 0 {
		t.Errorf("for the folder: %q, %v", got, im.Failed)
	}
	want := "Parameter /app/DB_PASSWORD=hunter2\nParameter /app/flat=f\nParameter /app/key=k\nParameter /app/token=t Description=for CI\n"
	if got := formatItems(im.Secrets); got != want {
		t.Errorf("secrets %q, want %q", got, want)
	}

	im = &Import{AsSecret: []string{"PASWORD"}}
	im.File("a.env", []byte("PASSWORD=hunter2\n"))
	if im.Items(); len(im.Failed) != 1 {
		t.Errorf("a pattern that matches nothing: %v", im.Failed)
	}
}

func TestImportRefusesEncryptedFiles(t *testing.T) {
	for _, text := range []string{
		"pw: ENC[AES256_GCM,data:eA==]\nsops:\n  mac: ENC[AES256_GCM,data:eA==]\n  version: 3.9.0\n",
		`{"sops": {"mac": "ENC[AES256_GCM,data:eA==]"}}`, "sops_mac=ENC[AES256_GCM,data:eA==]\n", "$ANSIBLE_VAULT;1.1;AES256\n6162\n",
		"pw: !vault |\n  $ANSIBLE_VAULT;1.1;AES256\n  6162\n",
	} {
		im := &Import{}
		im.File("-", []byte(text))
		if len(im.Items()) > 0 || len(im.Failed) != 1 || !strings.Contains(im.Failed[0].Error(), nextDecrypt) {
			t.Errorf("%q: %v", text, im.Failed)
		}
	}
}

func TestImportFollowsSecrets(t *testing.T) {
	for text, secrets := range map[string]int{
		"U=app\nPW=hunter2\nA=\"$U -p${PW}\"\nB=${A:-x}\n": 3,
		"U=app\nRAW=hunter2\nPW=$RAW\n":                    2,
		"U=app\nPW=$U:hunter2\n":                           1,
		"U=app\nPW=app\n":                                  1,
		"U=app\nPW=hunter2\nA=$PW\nPW=other\n":             2,
		"U: &u app\nPW: &p hunter2\nA: *p\nB: [*u, *p]\n":  3,
		"{U: app, A: &p app, PW: *p}":                      2,
		"U: app\na: &a {PW: hunter2}\nb: {<<: *a}\n":       2,
		"kind: parameters\nparameters:\n  /U: app\n  /PW: &p hunter2\n  /A: {value: *p}\n":      2,
		"- {Name: /U, Value: app}\n- {Name: /PW, Value: &p hunter2}\n- {Name: /A, Value: *p}\n": 2,
	} {
		for _, store := range []bool{true, false} {
			im := &Import{WithSecrets: store, AsSecret: []string{"/PW"}}
			if strings.Contains(text, "<<") {
				im.AsSecret = []string{"/a/PW"}
			}
			im.File("-", []byte(text))
			if got := formatItems(im.Items()); got != "Parameter /U=app\n" || len(im.Secrets)+len(im.Left) != secrets || len(im.Failed) > 0 {
				t.Errorf("%q: folder %q, secrets %q, left %q, failed %v", text, got, formatItems(im.Secrets), im.Left, im.Failed)
			}
		}
	}
}

func TestCSVKeepsBytes(t *testing.T) {
	for _, tt := range []struct {
		text, want string
		warnings   []string
	}{
		{"title\nname,value,type\n\na, hunter2 ,String\n", " hunter2 ", []string{"line 4: the value starts with a space"}},
		{"value;name\r\n\tx;a\r\n", "\tx", []string{"line 2: the value starts with a space"}},
		{"name, value, type\na,  x, String\n", "x", nil},
		{"name,value\na, \" x,y\"\n", " x,y", nil},
		{"name\tvalue\na\t x\n", " x", nil},
		{"name,comment,value\na,,\"1\r\n2\n3\r\n\"\n", "1\r\n2\n3\r\n", nil},
		{"name,value\r\na,\"1\n2\"\r\n", "1\n2", nil},
		{"\xEF\xBB\xBFname,value\r\na,\"1\r\n2\"\r\n", "1\n2", []string{"line 2: CRLF in the value"}},
		{"name,value,value\na,1,2\n", "2", []string{"line 1: several columns give the value; the last, column 3"}},
	} {
		im := &Import{}
		im.File("a.csv", []byte(tt.text))
		if got := formatItems(im.Items()); got != "Parameter /a="+tt.want+"\n" {
			t.Errorf("%q: got %q, %v; want %q", tt.text, got, im.Failed, tt.want)
		}
		wantNotes(t, im.Warnings, tt.warnings...)
	}
}

func TestCredentialKind(t *testing.T) {
	for text, want := range map[string]bool{
		"/DB_PASSWORD=x": true, "/app/db/password=x": true, "/PGPASSWORD=x": true, "/smtp.pass=x": true, "/clientSecret=x": true,
		"/AWS_SECRET_ACCESS_KEY=x": true, "/apiKey=x": true, "/GITHUB_TOKEN=x": true, "/SECRET_KEY_BASE=x": true, "/PASSWORD_2=x": true,
		"/tls=-----BEGIN OPENSSH " + "PRIVATE KEY-----": true, "/url=postgres://app:x@db1/app": true, "/url=redis://:x@cache": true,
		"/dsn=Server=db1;Password=x;": true, "/ci=ghp_" + strings.Repeat("a", 36): true,

		"/DB_PASSWORD_FILE=/run/x": false, "/TOKEN_TTL=60": false, "/REQUIRE_PASSWORD=true": false, "/bypass=x": false, "/cache/key=x": false,
		"/url=postgres://app@db1:5432/app": false, "/tls=-----BEGIN CERTIFICATE-----": false,
		"/app/password-min-length=12": false, "/app/token-url=https://id.example.com/token": false, "/tls/private_key=/etc/ssl/app.key": false,
		"/kim/ssh_key=ssh-ed25519 AAAAC3 kim@desk": false, "/url=postgres://app:${PASSWORD}@db1": false, "/url=postgres://app:$x1@db1": true,
	} {
		name, value, _ := strings.Cut(text, "=")
		if got := CredentialKind(name, []byte(value)); (got != "") != want {
			t.Errorf("%s: got %q, want a warning: %v", text, got, want)
		}
	}
}

func TestImportWithholdsCredentialsAndTheirCopies(t *testing.T) {
	for _, withSecrets := range []bool{false, true} {
		im := &Import{Prefix: "/a", WithSecrets: withSecrets}
		im.File("prod.env", []byte("PORT=80\nDB_PASSWORD=hunter2\nLOGIN=app/${DB_PASSWORD}\n"))
		im.File("aws.json", []byte(`{"Parameters": [{"Name": "/a/token", "Type": "String", "Value": "hunter2"}]}`))

		if items := im.Items(); len(items) != 1 || items[0].Name != "/a/PORT" || len(im.Secrets) != 0 {
			t.Errorf("got the items %v and the secrets %v, want only /a/PORT", items, im.Secrets)
		}
		wantNotes(t, im.Left, "/a/DB_PASSWORD seems to contain", "/a/LOGIN contains /a/DB_PASSWORD", "/a/token seems to contain")
	}
}

func TestImportLeavesOutDocumentsWithKeys(t *testing.T) {
	const label = "-----BEGIN PRIVATE KEY-----"
	items := func() []*Item {
		return []*Item{
			{Type: Document, Name: "install", Content: []byte(`["echo '` + label + `\n` + strings.Repeat("A", 64) + `'"]`)},
			{Type: Document, Name: "search", Content: []byte(`["grep -rl -e '` + label + `' /home"]`)},
		}
	}

	im := new(Import)
	if kept := im.WithoutCredentials(items()); len(kept) != 1 || kept[0].Name != "search" {
		t.Errorf("kept %v, want only the document that searches for keys", kept)
	}
	wantNotes(t, im.Left, "install seems to contain a private key")
	if kept := (&Import{AsString: true}).WithoutCredentials(items()); len(kept) != 2 {
		t.Errorf("with the type String, kept %v, want both", kept)
	}
}

func TestCredentialsIn(t *testing.T) {
	for file, want := range map[string]string{
		"deploy:Xq7rt2Lm\n":                     "deploy:Xq7rt2Lm",
		"PORT=80\nexport API_TOKEN='abcdef'\n":  "abcdef",
		"{\n  \"password\": \"a b c d\",\n}\n":  "a b c d",
		"web01.example.com\n":                   "",
		"hello world 2\n":                       "",
		"require_password: true\nname: shop1\n": "",
	} {
		if got := string(bytes.Join(CredentialsIn([]byte(file)), []byte("|"))); got != want {
			t.Errorf("%q: got %q, want %q", file, got, want)
		}
	}
}

// Whatever is masked must be part of the input.
func FuzzCredentialsIn(f *testing.F) {
	f.Add([]byte("PORT=80\nexport DB_PASSWORD='x'\r\n-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		for _, found := range CredentialsIn(file) {
			if !strings.Contains(string(file), string(found)) {
				t.Errorf("%q is not in %q", found, file)
			}
		}
	})
}

func FuzzImport(f *testing.F) {
	for _, seed := range []string{
		"A=\"x\\t${B}\"\nexport B='y'\\''z'\n", "name;value\n/a;1\n", `{"Parameters": [{"Name": "/a", "Type": "SecureString", "Value": "x", "Labels": ["l"]}]}`,
		"kind: grants\ngrants: {/a: {hosts: all}}\n", `{"TagList": [{"Key": "k"}]}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		im := &Import{WithSecrets: true}
		im.File("-", b)
		im.WithoutCredentials(im.Items())
	})
}
