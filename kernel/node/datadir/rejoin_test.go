package datadir_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/wal"
)

// asides returns the directories that hold quarantined data.
func asides(t *testing.T, dir string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(dir, datadir.AsidePrefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// TestRejoinAfterCorruption checks that a node with a corrupt log quarantines its data and
// rejoins under a new ID with every confirmed message. It refuses to start if an earlier
// quarantine still exists.
func TestRejoinAfterCorruption(t *testing.T) {
	slow.Skip(t)
	dirs, at, peers := brokertest.ThreePeers(t)
	const i = 1
	b := peers[0].Broker
	brokertest.PublishHundred(t, b)
	peers[i].Stop(t)
	was := peers[i].Node.ID()
	corruptByte(t, files(t, filepath.Join(dirs[i], datadir.WALDir), ".wal")[0], 8<<10)
	off := broker.Config{DataDir: dirs[i], NodeID: fmt.Sprint(i + 1), Logger: zerolog.Nop(), Cluster: node.Cluster{Listen: at[i]}}

	if _, err := broker.Open(brokertest.Soon(t), off); !errors.Is(err, datadir.ErrMember) || !errors.Is(err, wal.ErrCorrupt) {
		t.Fatalf("without rejoin: %v", err)
	}

	peers[i] = brokertest.OpenPeer(t, dirs[i], fmt.Sprint(i+1), at[i], "") // uses its cached peer addresses
	if peers[i].Node.ID() == was {
		t.Error("the node kept its ID, want a new one")
	}

	brokertest.CaughtUp(t, peers[i], b)
	aside := asides(t, dirs[i])
	if len(aside) != 1 {
		t.Fatalf("%v", aside)
	}

	for _, name := range []string{
		datadir.WALDir, datadir.CatalogDir, datadir.GroupDir(1), datadir.GroupDir(3), datadir.NodeFileName, datadir.RejoinName,
	} {
		if _, err := os.Stat(filepath.Join(aside[0], name)); err != nil {
			t.Error(err)
		}
	}

	if _, err := os.Stat(filepath.Join(dirs[i], datadir.RejoinName)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the node is still joining: %v", err)
	}
	if got := brokertest.QueueLength(t, peers[i].Broker); got != 100 {
		t.Fatalf("the queue has %d messages, want 100", got)
	}

	peers[i].Stop(t)
	peers[i] = brokertest.OpenPeer(t, dirs[i], fmt.Sprint(i+1), at[i], "")
	peers[i].Stop(t)
	corruptByte(t, files(t, filepath.Join(dirs[i], datadir.WALDir), ".wal")[0], 8<<10)
	off.Cluster.Rejoin = true
	if _, err := broker.Open(brokertest.Soon(t), off); !errors.Is(err, datadir.ErrRejoined) ||
		!strings.Contains(err.Error(), filepath.Base(aside[0])) {
		t.Errorf("a second time: %v", err)
	}

	for j, p := range peers {
		if j != i {
			p.Stop(t)
		}
	}
}

// TestRejoinNotForAMissingLog checks that a missing log does not count as corruption,
// since its disk may be unmounted.
func TestRejoinNotForAMissingLog(t *testing.T) {
	slow.Skip(t)
	dirs, at := []string{t.TempDir(), t.TempDir()}, []string{ports.Address(t), ports.Address(t)}
	a := brokertest.OpenPeer(t, dirs[0], "1", at[0], "")
	b := brokertest.OpenPeer(t, dirs[1], "2", at[1], at[0])
	b.Stop(t)
	if err := os.Rename(filepath.Join(dirs[1], datadir.WALDir), filepath.Join(t.TempDir(), datadir.WALDir)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), brokertest.Patience)
	defer cancel()
	_, err := broker.Open(ctx, broker.Config{
		DataDir: dirs[1],
		NodeID:  "2",
		Logger:  zerolog.Nop(),
		Cluster: node.Cluster{Listen: at[1], Rejoin: true},
	})

	if !errors.Is(err, datadir.ErrIncomplete) || !errors.Is(err, datadir.ErrMember) {
		t.Errorf("%v", err)
	}
	if len(asides(t, dirs[1])) != 0 {
		t.Error("data was quarantined")
	}
	a.Stop(t)
}
