package request

import (
	"cmp"
	"crypto/x509"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
)

// ActiveAlarms returns the reasons of this node's alarms by resource.
func (s *Backend) ActiveAlarms() map[string][]byte {
	now, on := s.Node.CurrentAlarms(), map[string][]byte{}
	for _, a := range []struct {
		resource string
		state    alarm.State
	}{{"memory", now.Memory}, {"replicas", now.Replicas}, {"disk", now.Disk}, {"disk", now.LowDisk}} {
		if a.state.On {
			on[a.resource] = []byte(a.state.Reason)
		}
	}
	return on
}

// certificates returns when each file of certificates that this node has loaded stops being usable. A chain is unusable
// once its earliest certificate expires. A file of CAs is unusable only once its latest certificate expires, because a
// rotation leaves old CAs in the file.
func (s *Backend) certificates() (list []*statuspb.Certificate) {
	if s.Config.TLSListeners == nil {
		return nil
	}

	add := func(file string, certificates [][]byte, pick func([]int64) int64) {
		if slices.ContainsFunc(list, func(c *statuspb.Certificate) bool { return string(c.File) == file }) {
			return
		}
		var expiries []int64
		for _, der := range certificates {
			if c, err := x509.ParseCertificate(der); err == nil {
				expiries = append(expiries, c.NotAfter.Unix())
			}
		}
		if len(expiries) > 0 {
			list = append(list, &statuspb.Certificate{File: []byte(file), Expires: pick(expiries)})
		}
	}

	for _, l := range s.Config.TLSListeners() {
		add(l.CertFile, l.Chain, slices.Min)
		add(l.CAFile, l.CAs, slices.Max)
	}
	return list
}

// figures returns this node's current resource usage, alarms, listeners and certificates.
func (s *Backend) figures() *statuspb.NodeFigures {
	memory := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(memory)
	f := &statuspb.NodeFigures{
		Version:      s.Config.Version,
		Ready:        s.Config.Ready() == nil,
		Pid:          int64(os.Getpid()),
		Processors:   int64(runtime.GOMAXPROCS(0)),
		Goroutines:   int64(runtime.NumGoroutine()),
		MemoryUsed:   int64(memory[0].Value.Uint64() - memory[1].Value.Uint64()),
		MemoryLimit:  debug.SetMemoryLimit(-1),
		Alarms:       s.ActiveAlarms(),
		Listeners:    s.Listeners(),
		Certificates: s.certificates(),
	}

	_, _, f.DiskFree = s.Broker.Node.DiskUsage()
	if replicas := s.Broker.Node.Replicas(); len(replicas) > 0 {
		_, f.DiskLimit = replicas[0].Store.Disk()
	}
	if s.Config.OpenFiles != nil {
		used, limit := s.Config.OpenFiles()
		f.FilesUsed, f.FilesLimit = int64(used), int64(limit)
	}
	return f
}

// Listeners returns this node's listening sockets.
func (s *Backend) Listeners() (list []*statuspb.Listener) {
	if s.Config.Listeners == nil {
		return nil
	}
	for _, l := range s.Config.Listeners() {
		list = append(list, &statuspb.Listener{
			Protocol:   l.Protocol,
			Address:    status.NewAddress(l.Address),
			Advertised: l.Advertised,
		})
	}
	return list
}

// RabbitMQVersion is the RabbitMQ release whose API this package follows. Clients use it
// for feature detection.
const RabbitMQVersion = "4.3.0"

// ProductName is the name of this program in responses and in exported definitions.
const ProductName = "Trivium"

// ClusterName returns the configured name of the cluster, or else this node's name.
func (s *Backend) ClusterName() string { return cmp.Or(s.Config.Cluster, NodeName(s.NodeID)) }
