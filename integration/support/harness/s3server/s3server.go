// Package s3server runs MinIO for tests. It is apart from package harness, so that other tests do
// not link the S3 client.
package s3server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/s3"
)

// The credentials and the bucket of every S3 server of the tests.
const (
	AccessKey = "TESTACCESSKEYID"
	SecretKey = "test-secret-access-key"
	Bucket    = "trivium"
)

// Server is a MinIO server with one bucket, running or stopped.
type Server struct {
	Endpoint string // URL

	t       testing.TB
	address string
	process harness.Process
}

// Start starts an S3 server with an empty bucket, and ends it with the test. It puts the
// server's credentials in the environment of the test process, which brokers and commands inherit.
func Start(t testing.TB) *Server {
	t.Helper()
	slow.Skip(t)
	s, err := Launch(t.TempDir())
	if errors.Is(err, exec.ErrNotFound) {
		harness.Missing(t, "minio")
	}
	harness.Must(t, err)

	s.t = t
	t.Cleanup(s.Stop)
	return s
}

// Launch starts an S3 server, as Start does, for a program that is not a test. Such a program may call Args and Stop.
// The server keeps its files in dir.
func Launch(dir string) (*Server, error) {
	bin, err := minioBinary()
	if err != nil {
		return nil, err
	}
	address, err := ports.Reserve()
	if err != nil {
		return nil, err
	}
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID":     AccessKey,
		"AWS_SECRET_ACCESS_KEY": SecretKey,
		"AWS_SESSION_TOKEN":     "",
		"AWS_REGION":            "us-east-1",
	} {
		if err := os.Setenv(name, value); err != nil { // t.Setenv would rule out parallel tests
			return nil, err
		}
	}

	s := &Server{Endpoint: "http://" + address, address: address}
	s.process = harness.Process{
		Argv: []string{
			bin, "server", "--quiet", "--address", address,
			"--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "objects"),
		},
		Env: append(os.Environ(), "MINIO_ROOT_USER="+AccessKey,
			"MINIO_ROOT_PASSWORD="+SecretKey, "MINIO_BROWSER=off", "MINIO_UPDATE=off"),
		Ready: harness.Healthy(address, "/minio/health/cluster"),
	}
	if err := s.start(); err != nil {
		s.Stop()
		return nil, err
	}
	return s, nil
}

// minioBinary returns the server that `make clients` installs, or the one on the PATH.
func minioBinary() (string, error) {
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), filepath.Join(os.Getenv("HOME"), ".cache"))
	if bin, err := exec.LookPath(filepath.Join(cache, "trivium", "minio", "bin", "minio")); err == nil {
		return bin, nil
	}
	return exec.LookPath("minio")
}

// Start starts the server again after Stop, with the same objects and address, and waits until it serves the bucket.
func (s *Server) Start() {
	s.t.Helper()
	harness.Must(s.t, s.start())
}

func (s *Server) start() error {
	if err := s.process.Start(); err != nil {
		return err
	}
	client, err := minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, "")})
	if err != nil {
		return err
	}

	return wait.Poll(2*time.Minute, func() error {
		err := client.MakeBucket(context.Background(), Bucket, minio.MakeBucketOptions{})
		if err != nil && minio.ToErrorResponse(err).StatusCode == http.StatusConflict {
			return nil
		}
		return err
	})
}

// Stop ends the server with SIGKILL and waits for it.
func (s *Server) Stop() { s.process.Kill() }

// Args returns the flags that make a broker or a command use the bucket.
func (s *Server) Args() []string {
	return []string{"--object-store-bucket", Bucket, "--object-store-endpoint", s.Endpoint}
}

// Store returns a client for the bucket.
func (s *Server) Store() objectstore.Store {
	s.t.Helper()
	store, err := s3.New(s3.Config{Bucket: Bucket, Endpoint: s.Endpoint})
	harness.Must(s.t, err)
	return store
}
