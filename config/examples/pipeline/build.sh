#!/bin/sh
# Writes the page of the commit $1 to dist.
set -eu
title=$(cat title.txt)
mkdir -p dist
echo "<h1>$title</h1><p>Commit $1" >dist/index.html
