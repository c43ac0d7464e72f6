package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// errTLSFile is wrapped by the error of a connection for which a certificate or key could not be read.
var errTLSFile = errors.New("the TLS files of the webhook cannot be used")

// webhookTLS makes the TLS connections of a webhook. It reads the files for each of them, so that a renewed
// certificate needs no restart.
type webhookTLS struct {
	hook    *shovel.Webhook
	timeout time.Duration
}

// check reports files that cannot be used.
func (w webhookTLS) check() error {
	_, rootsErr := loadRoots(w.hook.CAFile)
	_, pairErr := loadKeyPair(w.hook.CertFile, w.hook.KeyFile)
	return errors.Join(rootsErr, pairErr)
}

// dial connects to the endpoint, or to a proxy that has an https URL.
func (w webhookTLS) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{NetDialer: &net.Dialer{Timeout: w.timeout}, Config: w.config(host)}).DialContext(ctx, network, address)
}

// config returns the configuration for connections to a host.
func (w webhookTLS) config(host string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		ServerName: host,
		// The built-in verification takes only fixed authorities. VerifyConnection replaces it, and reads the current
		// authorities for each connection.
		InsecureSkipVerify:   true,
		VerifyConnection:     func(state tls.ConnectionState) error { return w.verify(host, state.PeerCertificates) },
		GetClientCertificate: w.clientCertificate,
	}
}

// verify checks the certificates of a server, of which there is at least one.
func (w webhookTLS) verify(host string, chain []*x509.Certificate) error {
	roots, err := loadRoots(w.hook.CAFile)
	if err != nil {
		return fmt.Errorf("%w: %w", errTLSFile, err)
	}

	options := x509.VerifyOptions{DNSName: host, Roots: roots, Intermediates: x509.NewCertPool()}
	for _, certificate := range chain[1:] {
		options.Intermediates.AddCert(certificate)
	}
	if _, err := chain[0].Verify(options); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

func (w webhookTLS) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	pairs, err := loadKeyPair(w.hook.CertFile, w.hook.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errTLSFile, err)
	}
	if len(pairs) == 0 {
		return new(tls.Certificate), nil // none is sent
	}
	return &pairs[0], nil
}
