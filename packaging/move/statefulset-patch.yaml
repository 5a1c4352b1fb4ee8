# Strategic merge patch for a StatefulSet that runs the official ZooKeeper image. Adjust the image of Ostler, the container name
# `zookeeper`, and the volume names `data` and `datalog`. See README.md.
spec:
  template:
    spec:
      # All processes need the same user. ZooKeeper's entrypoint drops root only if its command is zkServer.sh.
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      volumes:
        - {name: ostler, emptyDir: {}}
      initContainers:
        - name: copy-ostler
          image: &image ostler
          command: [copy-ostler.sh, /ostler]
          volumeMounts:
            - {name: ostler, mountPath: /ostler}
      containers:
        - name: zookeeper
          # The entrypoint writes zoo.cfg and then runs these arguments. Ostler's container gets a copy, with the dynamic file.
          args:
            - sh
            - -ec
            - |
              key='^[[:space:]]*dynamicConfigFile[[:space:]=:]*'
              dynamic=$(sed -n "s/[[:space:]]*$//; s/$key//p" /conf/zoo.cfg | tail -n 1)
              [ -z "$dynamic" ] || cp -f "$dynamic" /ostler/
              sed "s|$key.*|dynamicConfigFile=/ostler/${dynamic##*/}|" /conf/zoo.cfg >/ostler/zoo.cfg.new
              mv -f /ostler/zoo.cfg.new /ostler/zoo.cfg
              exec /ostler/ostler move guard /conf/zoo.cfg -- zkServer.sh start-foreground
          volumeMounts:
            - {name: ostler, mountPath: /ostler}
        - name: ostler
          image: *image
          command:
            - sh
            - -ec
            - |
              until [ -f /ostler/zoo.cfg ]; do sleep 1; done
              exec ostler serve /ostler/zoo.cfg --beside-zookeeper
          ports:
            - {name: ostler-move, containerPort: 12888}
          volumeMounts:
            - {name: ostler, mountPath: /ostler}
            - {name: data, mountPath: /data}
            - {name: datalog, mountPath: /datalog}
