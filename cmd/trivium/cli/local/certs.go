package local

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/textfile"
)

const (
	caFileName    = "ca.pem"
	caKeyFileName = "ca-key.pem"
	// backdate is how long before its creation a certificate becomes valid. It allows for clock skew between nodes.
	backdate = time.Hour

	defaultValidity   = 825 * command.Day
	defaultCAValidity = 3650 * command.Day
)

// CertsCommand returns `trivium cluster certs`, which writes certificates and contacts no node.
func CertsCommand(a *command.App) *cobra.Command {
	var out, caDir string
	var life, caLife time.Duration
	var renew, keep bool
	cmd := &cobra.Command{
		Use:   "certs --out DIR NODE[=HOST,...]...",
		Short: "Create TLS certificates for cluster nodes",
		Long: "Create the TLS certificates that nodes need to communicate over a network. The command works\n" +
			"offline. It writes NODE.pem and NODE-key.pem for each node, and creates a CA (ca.pem,\n" +
			"ca-key.pem) unless the directory has one. Nodes are identified by ID; HOST names are needed only\n" +
			"if the certificate is also used for client listeners.\n" +
			"\n" +
			"Do not store ca-key.pem on the nodes: anyone who has it can add nodes to the cluster.",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || out == "" {
				return command.Usagef("usage: %s", cmd.UseLine())
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			return makeCerts(a, out, cmp.Or(caDir, out), args, life, caLife, renew, keep)
		},
	}

	cmd.Flags().StringVar(&out, "out", "", "`directory` to write to")
	cmd.Flags().StringVar(&caDir, "ca-dir", "", "`directory` of the CA, if not --out; --out then gets ca.pem but not ca-key.pem")
	command.DurationVar(cmd.Flags(), &life, "validity", defaultValidity, "how long the node certificates are valid")
	command.DurationVar(cmd.Flags(), &caLife, "ca-validity", defaultCAValidity, "how long a newly created CA is valid")
	cmd.Flags().BoolVar(&renew, "renew", false,
		"replace existing node certificates using the directory's CA; running nodes reload them")
	cmd.Flags().BoolVar(&keep, "keep", false, "skip nodes that already have a certificate instead of failing")
	return cmd
}

func makeCerts(a *command.App, dir, caDir string, args []string, life, caLife time.Duration, renew, keep bool) error {
	if life <= 0 || caLife <= 0 {
		return command.Usagef("--validity and --ca-validity must be positive")
	}

	nodes := map[string][]string{}
	var order []string
	for _, arg := range args {
		node, names, err := command.ParseNodeHosts(arg)
		if err != nil {
			return err
		}
		if _, twice := nodes[node]; twice {
			return command.Usagef("node %s is listed twice", node)
		}
		if _, err := os.Stat(filepath.Join(dir, node+".pem")); err == nil && !renew {
			if keep {
				continue
			}
			return command.Usagef("%s already exists; use --renew to replace it", filepath.Join(dir, node+".pem"))
		}
		if renew && len(names) == 0 {
			if names, err = hostsOf(filepath.Join(dir, node+".pem"), node); err != nil {
				return err
			}
		}
		nodes[node], order = names, append(order, node)
	}

	if _, err := os.Stat(filepath.Join(caDir, caFileName)); renew && errors.Is(err, fs.ErrNotExist) {
		return command.Usagef("%s does not exist; --renew needs the CA that signed the node certificates",
			filepath.Join(caDir, caFileName))
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.MkdirAll(caDir, 0o700)); err != nil {
		return fmt.Errorf("create the directory: %w", err)
	}

	ca, key, err := loadOrCreateCA(caDir, caLife)
	if err != nil {
		return err
	}

	// Keep an existing ca.pem, because it holds two CAs while one CA is being replaced by another.
	if _, err := os.Stat(filepath.Join(dir, caFileName)); errors.Is(err, fs.ErrNotExist) {
		if err := writePEM(filepath.Join(dir, caFileName), "CERTIFICATE", ca.Raw, 0o644); err != nil {
			return err
		}
	}

	for _, node := range order {
		if err := issue(dir, node, nodes[node], ca, key, life); err != nil {
			return err
		}
		fmt.Fprintf(a.Out, "node %s: --cluster-ca %s --cluster-cert %s --cluster-key %s\n", command.Cell(node),
			filepath.Join(dir, caFileName), filepath.Join(dir, node+".pem"), filepath.Join(dir, node+"-key.pem"))
	}
	return nil
}

// hostsOf returns the host names and addresses in a node's certificate, or none if the file does not exist.
func hostsOf(file, node string) ([]string, error) {
	raw, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the certificate of node %s: %w", node, err)
	}

	certificate, err := parseCertificate(file, raw)
	if err != nil {
		return nil, err
	}

	hosts := slices.DeleteFunc(certificate.DNSNames, func(name string) bool { return name == cluster.CertificateName(node) })
	for _, ip := range certificate.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts, nil
}

// parseCertificate returns the first certificate in the PEM text of a file.
func parseCertificate(file string, raw []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(raw)
	if block == nil {
		return nil, command.Usagef("%s contains no certificate", file)
	}

	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, apiclient.UsageError{Err: fmt.Errorf("%s: %w", file, err)}
	}
	return certificate, nil
}

// loadOrCreateCA returns the CA in dir, creating it if there is none.
func loadOrCreateCA(dir string, life time.Duration) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	certFile, keyFile := filepath.Join(dir, caFileName), filepath.Join(dir, caKeyFileName)
	raw, err := textfile.Read(certFile)
	if errors.Is(err, fs.ErrNotExist) {
		return createCA(certFile, keyFile, life)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the CA certificate: %w", err)
	}

	ca, err := parseCertificate(certFile, raw)
	if err != nil {
		return nil, nil, err
	}
	if raw, err = textfile.Read(keyFile); err != nil {
		return nil, nil, apiclient.UsageError{Err: fmt.Errorf("read the CA key: %w", err)}
	}

	block, _ := pem.Decode(raw)
	if block == nil {
		return nil, nil, command.Usagef("%s contains no key", keyFile)
	}

	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	key, ok := parsed.(*ecdsa.PrivateKey)
	if err != nil || !ok || !key.PublicKey.Equal(ca.PublicKey) {
		return nil, nil, command.Usagef("%s is not the key of %s", keyFile, certFile)
	}
	return ca, key, nil
}

func createCA(certFile, keyFile string, life time.Duration) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}

	t := template("trivium cluster", life)
	t.IsCA = true
	t.BasicConstraintsValid = true
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	t.ExtKeyUsage = nil
	t.MaxPathLenZero = true
	der, err := x509.CreateCertificate(rand.Reader, t, t, &key.PublicKey, key)
	if err != nil {
		return nil, nil, fmt.Errorf("create the CA certificate: %w", err)
	}
	if err := writeKey(keyFile, key); err != nil {
		return nil, nil, err
	}

	if err := writePEM(certFile, "CERTIFICATE", der, 0o644); err != nil {
		return nil, nil, err
	}
	ca, err := x509.ParseCertificate(der)
	return ca, key, err
}

// issue writes the certificate and key of one node.
func issue(dir, node string, names []string, ca *x509.Certificate, caKey *ecdsa.PrivateKey, life time.Duration) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}

	name := cluster.CertificateName(node)
	t := template(name, life)
	if t.NotAfter.After(ca.NotAfter) {
		t.NotAfter = ca.NotAfter
	}

	t.DNSNames = []string{name}
	for _, h := range names {
		if ip := net.ParseIP(h); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, h)
		}
	}

	der, err := x509.CreateCertificate(rand.Reader, t, ca, &key.PublicKey, caKey)
	if err != nil {
		return fmt.Errorf("create the certificate of node %s: %w", node, err)
	}
	if err := writeKey(filepath.Join(dir, node+"-key.pem"), key); err != nil {
		return err
	}
	return writePEM(filepath.Join(dir, node+".pem"), "CERTIFICATE", der, 0o644)
}

func template(name string, life time.Duration) *x509.Certificate {
	serial, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120)) // never fails
	return &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-backdate),
		NotAfter:     time.Now().Add(life),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}

func writeKey(file string, key *ecdsa.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writePEM(file, "PRIVATE KEY", der, 0o600)
}

func writePEM(file, kind string, der []byte, mode fs.FileMode) error {
	if err := replaceFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), mode); err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return nil
}

// replaceFile replaces file atomically, because a running node may be reading it. The temporary file is always a new
// one, because an existing file would keep its owner and its mode.
func replaceFile(file string, data []byte, mode fs.FileMode) error {
	temporary, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+".*")
	if err != nil {
		return err
	}

	_, err = temporary.Write(data)
	if err = errors.Join(err, temporary.Chmod(mode), temporary.Close()); err == nil {
		err = os.Rename(temporary.Name(), file)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary.Name()))
	}
	return nil
}
