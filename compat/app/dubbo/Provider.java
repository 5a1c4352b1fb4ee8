import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/** Exports {@link Services}. System properties configure Dubbo. */
public final class Provider implements Services {
    private final String group;

    private Provider(String group) {
        this.group = group;
    }

    public static void main(String[] arguments) {
        Steps.exitOnError();
        DubboBootstrap dubbo = DubboBootstrap.getInstance().service(service(FIRST_GROUP)).start();
        System.out.println("provider started");
        dubbo.await();
    }

    private static ServiceConfig<Services> service(String group) {
        ServiceConfig<Services> service = new ServiceConfig<>();
        service.setInterface(Services.class);
        service.setGroup(group);
        service.setRef(new Provider(group));
        return service;
    }

    @Override
    public String group() {
        return group;
    }

    @Override
    public void export(String group) {
        service(group).export();
    }
}
