package kernel

import (
	"testing"
	"time"
)

func TestClockUsesClusterTimeOnlyBeyondTolerance(t *testing.T) {
	t.Cleanup(func() { SetClusterTime(ClusterTime{}) })

	for _, c := range []struct{ clusterAhead, want time.Duration }{
		{0, 0}, {time.Second, 0}, {-time.Second, 0}, {3 * time.Second, 3 * time.Second}, {-time.Hour, -time.Hour},
	} {
		measured := time.Now()
		SetClusterTime(ClusterTime{Time: measured.Add(c.clusterAhead), At: measured})

		system := measured.Add(time.Minute)
		if got := Corrected(system).Round(0).Sub(system); got != c.want {
			t.Errorf("correction when the cluster is %v ahead: got %v, want %v", c.clusterAhead, got, c.want)
		}
	}
}

func TestNothingExpiresWhileClocksDisagree(t *testing.T) {
	t.Cleanup(func() { SetClusterTime(ClusterTime{}) })

	SetClusterTime(ClusterTime{InDoubt: true})
	if got := ExpiryTime(1000); got != 0 {
		t.Errorf("expiry time in doubt: got %d, want 0", got)
	}

	SetClusterTime(ClusterTime{})
	if got := ExpiryTime(1000); got != 1000 {
		t.Errorf("expiry time of a single node: got %d, want 1000", got)
	}
}
