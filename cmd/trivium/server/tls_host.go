package server

import (
	"crypto/x509"
	"net"
	"os"
	"slices"
	"strings"
)

// tlsHost returns the host that this node advertises to Kafka clients that use TLS. It is the first candidate for which
// the certificate is valid, or else ip, the node's address. requested is the name that a client asked for, or empty.
func (p *process) tlsHost(ip, requested string) string {
	configured, _, _ := net.SplitHostPort(string(p.config.Kafka.TLSListen)) // empty if it is off
	hostname, _ := os.Hostname()                                            // on an error, the other candidates remain
	leaf := p.binder.certificates.Leaf()

	// In a cluster, the requested name may stand for all nodes, so it comes last. The configuration decides whether the
	// node is alone, because the broker may not be open yet.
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
