package server

import (
	"crypto/x509"
	"net"
	"os"
	"slices"
	"strings"
)

// tlsHost returns the host that Kafka clients with TLS are told for this node, which has the address
// ip. requested is the name that a client asked for, or empty.
func (p *process) tlsHost(ip, requested string) string {
	configured, _, _ := net.SplitHostPort(string(p.config.Kafka.TLSListen)) // empty if it is off
	hostname, _ := os.Hostname()                                            // without it there are other names
	leaf := p.binder.certificates.Leaf()

	// In a cluster, the requested name may stand for all nodes, so it comes last. A node without a cluster
	// listener is known to be alone; the broker may not be open yet.
	names := []string{ip, configured, hostname, onlyName(leaf), requested}
	if p.config.Cluster.Listen.Off() {
		names = []string{ip, requested, configured, hostname, onlyName(leaf)}
	}

	// A client checks the advertised host against the certificate, which seldom has IP addresses.
	i := slices.IndexFunc(names, func(name string) bool { return name != "" && leaf.VerifyHostname(name) == nil })
	return names[max(i, 0)]
}

// onlyName returns the DNS name of a certificate that has exactly one, and otherwise "".
func onlyName(c *x509.Certificate) string {
	if len(c.DNSNames) != 1 || strings.HasPrefix(c.DNSNames[0], "*") {
		return ""
	}
	return c.DNSNames[0]
}
