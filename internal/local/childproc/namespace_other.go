//go:build !linux

package childproc

import "errors"

func (n *Namespace) create() error { return errors.ErrUnsupported }

func (n *Namespace) enter() error { return errors.ErrUnsupported }
