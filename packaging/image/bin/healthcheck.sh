#!/bin/sh
# Bitnami's name for the check whether the server is alive.
exec zkServer.sh alive
