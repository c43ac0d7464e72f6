package config

import (
	"strings"
	"testing"
)

func TestClusterSettings(t *testing.T) {
	for _, tt := range []struct {
		name string
		args []string
		want string // prefix of the first problem; empty if the flags are valid
	}{
		{"the default", nil, ""},
		{"on the loopback", []string{"--cluster", "127.0.0.2:7420", "--join", "127.0.0.1:7420,127.0.0.3:7420"}, ""},
		{"join without listener", []string{"--cluster", "off", "--join", "127.0.0.1:7420"}, "cluster.join: needs cluster.listen"},
		{"join turns the listener on", []string{"--join", "127.0.0.2:7420"}, ""},
		{"advertise without listener", []string{"--advertise", "127.0.0.1:7420"}, "cluster.listen: must be set"},
		{"no port", []string{"--join", "127.0.0.1"}, `cluster.join: "127.0.0.1" is not host:port`},
		{"wildcard join address", []string{"--join", "0.0.0.0:7420"}, `cluster.join: "0.0.0.0:7420" is a wildcard address`},
		{"wildcard advertised address", []string{
			"--cluster", "127.0.0.1:7420", "--advertise", "[::]:7420",
		}, `cluster.advertise: "[::]:7420" is a wildcard address`},
		{"invalid advertised port", []string{
			"--cluster", "127.0.0.1:7420", "--advertise", "h:0",
		}, `cluster.advertise: "h:0" has no valid port`},
		{"non-loopback listener", []string{"--cluster", "10.0.0.1:7420"},
			"cluster.listen: 10.0.0.1:7420 is not a loopback address"},
		{"non-loopback advertised address", []string{
			"--cluster", "127.0.0.1:7420", "--advertise", "10.0.0.1:7420",
		}, "cluster.advertise: 10.0.0.1:7420 is not a loopback address"},
		{"wildcard listener", []string{"--cluster", ":7420"}, "cluster.listen: other nodes cannot connect to :7420"},
		{"CA without certificate", []string{"--cluster", "127.0.0.1:7420", "--cluster-ca", "x"}, "cluster.cert: cluster.ca"},
		{"no such files", []string{
			"--cluster", "127.0.0.1:7420", "--cluster-ca", "x", "--cluster-cert", "y", "--cluster-key", "z",
		}, "cluster.cert: "},
		{"heartbeat too short", []string{"--cluster-heartbeat", "1ms"}, "cluster.heartbeat: "},
	} {
		_, problems := load(t, "", nil, tt.args)
		if tt.want == "" && len(problems) > 0 ||
			tt.want != "" && (len(problems) == 0 || !strings.HasPrefix(problems[0].String(), tt.want)) {
			t.Errorf("%s: got problems %v, want prefix %q (empty means none)", tt.name, problems, tt.want)
		}
	}
}
