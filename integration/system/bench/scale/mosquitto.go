package main

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// withMosquitto is withNode for Mosquitto. It skips the scenario if that is not installed.
func withMosquitto(o *options, run func(*node) error) error {
	bin, err := exec.LookPath(o.mosquitto)
	if err != nil {
		report("mosquitto", "skipped: -mosquitto %q names no program", o.mosquitto)
		return nil
	}
	n, err := newNodeOf(o, func(dir string) (*harness.Broker, error) {
		return harness.NewMosquitto(bin, dir, "persistence true", "log_dest none", "max_queued_messages 0")
	})
	if err != nil {
		return err
	}
	defer n.remove()
	n.Ready = func() bool { // it listens before it has loaded its database
		c, err := dialMQTT(n.MQTT, "probe", true, true)
		return err == nil && c.disconnect() == nil
	}
	n.mosquitto = true
	if _, err := n.start(); err != nil {
		return err
	}
	return run(n)
}

// saveMosquitto makes Mosquitto write its database, which it otherwise does every half hour.
func (n *node) saveMosquitto() error {
	file := filepath.Join(n.dir, "mosquitto.db")
	if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return cmp.Or(n.Signal(syscall.SIGUSR1), await("mosquitto to save its database", func() bool {
		_, err := os.Stat(file)
		return err == nil
	}))
}

// await polls done for up to ten minutes.
func await(what string, done func() bool) error {
	return wait.Poll(10*time.Minute, func() error {
		if !done() {
			time.Sleep(100 * time.Millisecond) // frequent polls would disturb the measurement
			return errors.New("still waiting for " + what)
		}
		return nil
	})
}
