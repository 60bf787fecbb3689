package folder

import (
	"reflect"
	"testing"

	"fleet/node/lib/testcheck"
)

// An association passes maps as plain YAML, and one as JSON text. Its export reads back as the same values.
func TestMapsAsParameters(t *testing.T) {
	const file = `
Document: users
All: true
Parameters:
  Users:
    - {name: ann, uid: 1001, admin: True, mode: 0640, php: 8.10, groups: [adm, "a&b"]}
    - name: bob
  Limits: {files: "1024"}
  Text: '{"name": "eve"}'
`
	want := map[string][]string{
		"Users":  {`{"name":"ann","uid":1001,"admin":true,"mode":"0640","php":8.10,"groups":["adm","a&b"]}`, `{"name":"bob"}`},
		"Limits": {`{"files":"1024"}`},
		"Text":   {`{"name": "eve"}`},
	}

	f, err := ParseAssociationFile([]byte(file))
	testcheck.NoError(t, err)
	exported := f.Format()
	again, err := ParseAssociationFile(exported)
	testcheck.NoError(t, err)

	if got := f.Association.Parameters; !reflect.DeepEqual(got, want) {
		t.Errorf("read %q, want %q", got, want)
	}
	if got := again.Association.Parameters; !reflect.DeepEqual(got, want) {
		t.Errorf("the export has %q, want %q", got, want)
	}

}
