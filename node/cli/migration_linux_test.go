package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/folder"
)

// awkward holds strings that have a special meaning to YAML, JSON, a shell or an editor.
var awkward = []string{
	" ", "\t", "\n", "\r", "\r\n", "\n\n", "'", `"`, `\`, `\n`, `\u0041`, "$", "$V0", "${V1}", "$(id)", "`", "#", " #", ": ", "- ", "? ", ",", "=", "\nA=b\n",
	"{", "}", "[", "]", "&a", "*a", "!", "|", ">", "%", "@", "<<", "---", "\n...\n", "~", "null", "yes", "0123", "1.10", "1e3", "{{ssm:/x}}", "schemaVersion",
	"\x01", "\x1b", "\x7f", "\u0085", "\u00a0", "\u2028", "\ufeff", "\ufffd", "\uffff", "e\u0301", "😀", "text",
}

// arbitraryValue returns non-empty UTF-8 without NUL, which is what a parameter may hold.
func arbitraryValue(r *rand.Rand) string {
	var b strings.Builder
	for range 1 + r.IntN([]int{2, 8, 8, 600}[r.IntN(4)]) {
		if r.IntN(4) > 0 {
			b.WriteString(awkward[r.IntN(len(awkward))])
		} else {
			b.WriteRune(1 + r.Int32N([]int32{0x7f, 0x7ff, utf8.MaxRune}[r.IntN(3)]))
		}
	}
	return b.String()
}

// readWithBoto prints the parameters below /m as a JSON object of their UTF-8 bytes.
const readWithBoto = `
import base64, json, sys, boto3, botocore.config
ssm = boto3.client("ssm", endpoint_url=sys.argv[1], region_name="eu-north-1", aws_access_key_id="fleet", aws_secret_access_key="fleet",
                   config=botocore.config.Config(proxies={}))
pages = ssm.get_paginator("get_parameters_by_path").paginate(Path="/m", Recursive=True, WithDecryption=True)
json.dump({p["Name"]: base64.b64encode((p["Type"] + " " + p["Value"]).encode()).decode() for page in pages for p in page["Parameters"]}, sys.stdout)
`

// TestValuesSurviveMigration follows arbitrary values, secrets included, from an SSM
// export through import, apply, export, "param env" and the AWS SDK. FLEET_SEED
// selects other values.
func TestValuesSurviveMigration(t *testing.T) {
	testcheck.Long(t)
	address := testcheck.FreeAddress(t)
	w, _ := startFleet(t, 1, 1, func(o *devfleet.Options) { o.Parameters = address })
	seed, _ := strconv.ParseUint(os.Getenv("FLEET_SEED"), 10, 64)
	t.Logf("FLEET_SEED=%d", seed)
	r := rand.New(rand.NewPCG(seed, 0))

	type parameter struct{ Name, Type, Value, Description string }
	var all []parameter
	for i := range len(awkward) + 120 {
		p := parameter{fmt.Sprintf("/m/V%d", i), []string{"String", "String", "StringList", "SecureString"}[r.IntN(4)], arbitraryValue(r), ""}
		if i < len(awkward) {
			p.Type, p.Value = "String", awkward[i]
		} else if r.IntN(3) == 0 {
			p.Description = arbitraryValue(r)
		}
		all = append(all, p)
	}
	export, err := json.Marshal(map[string]any{"Parameters": all})
	if err != nil {
		t.Fatal(err)
	}
	compare := func(stage string, got map[string]string, want func(parameter) string) {
		t.Helper()
		for _, p := range all {
			if got[p.Name] != want(p) {
				t.Errorf("%s: %s is %.200q, want %.200q", stage, p.Name, got[p.Name], want(p))
			}
			delete(got, p.Name)
		}
		if len(got) > 0 {
			t.Errorf("%s: unexpected parameters %q", stage, slices.Sorted(maps.Keys(got)))
		}
	}
	read := func(dir string, show func(*folder.Item) string) map[string]string {
		t.Helper()
		items, err := folder.Read(dir)
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]string{}
		for _, item := range items {
			got[item.Name] = show(item)
		}
		return got
	}

	dir := t.TempDir()
	imported, exported, fromEnv := filepath.Join(dir, "imported"), filepath.Join(dir, "exported"), filepath.Join(dir, "env")
	w.stdin.Write(export)
	w.succeeds(t, "import", "-", "--secrets", "--to", imported)
	w.succeeds(t, "apply", imported)
	w.succeeds(t, "export", exported)
	for _, dir := range []string{imported, exported} {
		compare(filepath.Base(dir), read(dir, func(i *folder.Item) string {
			return cmdenv.FirstOf(i.Attributes[folder.AttributeType], "String") + " " + string(i.Content) + " " + i.Attributes[folder.AttributeDescription]
		}), func(p parameter) string {
			if p.Type == "SecureString" {
				return "" // secrets must not be written to the folder
			}
			return p.Type + " " + p.Value + " " + p.Description
		})
	}
	w.succeeds(t, "diff", exported, "--prune")
	w.stdin.Write(export)
	if out, _ := w.succeeds(t, "import", "-", "--secrets", "--to", imported); out != "" {
		t.Errorf("the second import changed:\n%s", out)
	}

	variables, _ := w.succeeds(t, "param", "env", "/m")
	w.stdin.WriteString(variables)
	w.succeeds(t, "import", "-", "--prefix", "/m", "--to", fromEnv)
	compare("param env", read(fromEnv, func(i *folder.Item) string { return string(i.Content) }), func(p parameter) string { return p.Value })

	w.succeeds(t, "param", "grant", "/m", "--all", "--user", strconv.Itoa(os.Getuid()))
	time.Sleep(propagationDelay)
	var stderr bytes.Buffer
	boto := exec.CommandContext(t.Context(), "python3", "-c", readWithBoto, "http://"+address)
	boto.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "AWS_") }),
		"AWS_CONFIG_FILE="+os.DevNull, "AWS_SHARED_CREDENTIALS_FILE="+os.DevNull, "AWS_EC2_METADATA_DISABLED=true")
	boto.Stderr = &stderr
	out, err := boto.Output()
	if err != nil && exec.Command("python3", "-c", "import boto3").Run() != nil {
		t.Skip("the last step, a read through the AWS SDK, needs python3 with boto3")
	}
	var values map[string][]byte
	if err != nil || json.Unmarshal(out, &values) != nil {
		t.Fatalf("boto3: %v\n%s", err, &stderr)
	}
	got := map[string]string{}
	for name, value := range values {
		got[name] = string(value)
	}
	compare("boto3", got, func(p parameter) string { return p.Type + " " + p.Value })
}
