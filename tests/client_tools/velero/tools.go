//go:build tools

package main

// Velero's plugin for S3, which is made of the same modules.
import _ "github.com/vmware-tanzu/velero-plugin-for-aws/velero-plugin-for-aws"
