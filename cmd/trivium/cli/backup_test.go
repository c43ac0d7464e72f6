package cli

import "testing"

// TestBackupCommand checks the backup request, and that invalid arguments are
// rejected before any request is sent.
func TestBackupCommand(t *testing.T) {
	const made = `{"directory":"/b","node":"1","seconds":1.5,"files":3,"bytes":9,"linked_bytes":4,"corrupt_segments":[]}`
	for _, tt := range []struct {
		args []string
		body string
	}{
		{[]string{"--to", "/b"}, `{"directory":"/b","rate":33554432}`},
		{[]string{"--to", "/b", "--rate", "1MiB"}, `{"directory":"/b","rate":1048576}`},
		{[]string{"--to", "/b", "--rate", "0"}, `{"directory":"/b"}`},
	} {
		got, out, err := run(t, 200, made, "", append([]string{"backup"}, tt.args...)...)
		if err != nil || len(got) != 1 || got[0].method != "POST" || got[0].path != "/api/backup" || got[0].body != tt.body ||
			out != "node 1: 3 files, 9 B (4 B hard-linked) in /b, 1.5 s\n" {
			t.Errorf(
				"backup %v: got requests %+v, output %q, error %v; want one POST /api/backup with body %s and a summary line",
				tt.args, got, out, err, tt.body)
		}
	}
	for _, args := range [][]string{
		nil, {"--to", "b"}, {"--to", "/b", "more"}, {"--to", "/b", "--bucket"}, {"--file", "f", "--full"},
	} {
		if got, _, err := run(t, 200, made, "", append([]string{"backup"}, args...)...); !isUsage(err) || len(got) > 0 {
			t.Errorf("backup %v: got requests %+v, error %v; want a usage error and no request", args, got, err)
		}
	}
}
